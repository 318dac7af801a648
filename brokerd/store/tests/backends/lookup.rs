//! Tests operator queries: TLS, large responses, values of the wrong type, and failed connections.

use std::time::Duration;

use store::backoff::Backoff;
use store::contract::servers::{Kind, Server};
use store::lookup::{Database, Lookup, LookupError, Query};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::{Instant, advance};

fn database(address: String, name: &str, user: Option<&str>) -> Database {
    let (name, user) = (name.to_owned(), user.map(str::to_owned));
    Database { address, name, user, password: None, tls_ca: None, timeout: Duration::from_secs(60) }
}

async fn count_rows(lookup: &Lookup, values: &[&str]) -> Result<usize, LookupError> {
    let values: Vec<_> = values.iter().map(|value| Some((*value).to_owned())).collect();
    lookup.run(&values).await.map(|rows| rows.rows.len())
}

/// A certificate without names that is its own CA, as from `openssl req -x509`, and its key. The file ends with a zero
/// byte, as those of MySQL do.
fn self_signed() -> (String, String, tempfile::NamedTempFile) {
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (pem, file) = (params.self_signed(&key).unwrap().pem(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, format!("{pem}\0")).unwrap();
    (pem, key.serialize_pem(), file)
}

async fn expect_untrusted(database: &Database, query: Query) {
    let (_, _, other) = self_signed();
    let lookup = Lookup::new(&Database { tls_ca: Some(other.path().into()), ..database.clone() }, query).unwrap();
    let why = count_rows(&lookup, &[]).await.unwrap_err().to_string();
    assert!(why.contains("put the certificate itself into tls_ca"), "{why}");
}

/// The parameters of the query are the bytes of a row and the number of rows.
async fn expect_limits(lookup: &Lookup) {
    for (values, is_allowed) in [(["9000000", "1"], false), (["500000", "10000"], false), (["0", "10001"], false)]
        .into_iter()
        .chain([(["1000000", "1"], true), (["1000000", "1"], true), (["100", "10000"], true)])
    {
        let wanted = if is_allowed { Ok(values[1].parse().unwrap()) } else { Err(LookupError::TooLarge) };
        assert_eq!(count_rows(lookup, &values).await, wanted, "{values:?}");
    }
}

#[tokio::test]
async fn postgres_over_tls() {
    let (certificate, key, file) = self_signed();
    let (server, address) = Server::start_with_tls(Kind::Postgres, &certificate, &key);
    let database = Database { tls_ca: Some(file.path().into()), ..database(address, "postgres", Some(server.user())) };
    let lookup = |text: &str| Lookup::new(&database, Query::Postgres(text.into())).unwrap();
    expect_untrusted(&database, Query::Postgres("SELECT 1".into())).await;
    expect_limits(&lookup("SELECT repeat('x', $1) FROM generate_series(1, $2)")).await;
    // Only the stream can count this row, because its value never becomes a cell.
    assert_eq!(count_rows(&lookup("SELECT to_json(repeat('x', $1))"), &["9000000"]).await, Err(LookupError::TooLarge));
    assert!(server.ask("CREATE DOMAIN serial_number AS text CHECK (VALUE LIKE 'sn-%')"));
    for text in ["SELECT $1::uuid", "SELECT $1::serial_number"] {
        assert_eq!(count_rows(&lookup(text), &["ann"]).await, Err(LookupError::WrongType), "{text}");
    }
    assert!(matches!(count_rows(&lookup("SELECT $1::text, 1 / 0"), &["ann"]).await, Err(LookupError::Query { .. })));
}

#[tokio::test]
async fn mysql_over_tls() {
    let (certificate, key, file) = self_signed();
    let (server, address) = Server::start_with_tls(Kind::Mariadb, &certificate, &key);
    let numbers: Vec<_> = (0..101).map(|number| format!("('{number}')")).collect();
    assert!(server.ask(&format!(
        "CREATE DATABASE d; CREATE TABLE d.t (name varchar(9) CHARACTER SET utf8mb3); INSERT INTO d.t VALUES {}; \
         CREATE USER u@localhost IDENTIFIED BY 'word' REQUIRE SSL; GRANT SELECT ON d.* TO u@localhost",
        numbers.join(",")
    )));
    let wrong =
        Database { tls_ca: Some(file.path().into()), password: Some("x".into()), ..database(address, "d", Some("u")) };
    let why = count_rows(&Lookup::new(&wrong, Query::Mysql("SELECT 1".into())).unwrap(), &[]).await.unwrap_err();
    assert!(why.to_string().contains("1045"), "{why}");
    let database = Database { password: Some("word".into()), ..wrong };
    let lookup = |text: &str| Lookup::new(&database, Query::Mysql(text.into())).unwrap();
    expect_untrusted(&database, Query::Mysql("SELECT 1".into())).await;
    expect_limits(&lookup("SELECT REPEAT('x', ?) FROM t a, t b WHERE a.name * 101 + b.name < ?")).await;
    let by_name = lookup("SELECT name FROM t WHERE name = ?");
    assert_eq!(count_rows(&by_name, &["\u{1f600}"]).await, Err(LookupError::WrongType));
    assert_eq!(count_rows(&by_name, &["7"]).await, Ok(1));
    let mistaken = lookup("SELECT ? FROM t WHERE name COLLATE utf8mb3_bin = name COLLATE utf8mb3_general_ci");
    assert!(matches!(count_rows(&mistaken, &["\u{1f600}"]).await, Err(LookupError::Query { .. })));
}

#[tokio::test]
async fn redis_over_tls() {
    let ((certificate, key, file), both) = (self_signed(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&both, certificate + &key).unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let both = both.path().display();
    let arguments = format!(
        "--bind 127.0.0.1 --tls-port {port} --tls-auth-clients no --tls-cert-file {both} --tls-key-file {both}"
    );
    let server = store::contract::redis::Server::with(&arguments.split(' ').collect::<Vec<_>>());
    server.tell("HSET small a b");
    server.tell("EVAL \"redis.call('HSET', 'large', 'a', string.rep('x', 3000000))\" 0");
    let database =
        Database { tls_ca: Some(file.path().into()), ..database(format!("rediss://127.0.0.1:{port}"), "0", None) };
    expect_untrusted(&database, Query::Redis).await;
    let lookup = Lookup::new(&database, Query::Redis).unwrap();
    assert_eq!(count_rows(&lookup, &["HGETALL", "large"]).await, Err(LookupError::TooLarge));
    assert_eq!(count_rows(&lookup, &["HGETALL", "small"]).await, Ok(1));
}

#[tokio::test]
async fn huge_redis_answer_is_not_read() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let database = database(format!("redis://{}", listener.local_addr().unwrap()), "0", None);
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"HGETALL") {
            request.push(stream.read_u8().await.unwrap());
            if request.ends_with(b"SETINFO") {
                stream.write_all(b"+OK\r\n").await.unwrap();
            }
        }
        stream.write_all(b"*2\r\n$500000000\r\n").await.unwrap();
        stream.write_all(&vec![0; 100 << 20]).await.expect_err("the client has read 100 MiB");
    };
    let lookup = Lookup::new(&database, Query::Redis).unwrap();
    assert_eq!(tokio::join!(count_rows(&lookup, &["HGETALL", "a"]), serve).0, Err(LookupError::TooLarge));
}

#[tokio::test(start_paused = true)]
async fn backoff_grows_and_resets_on_success() {
    for (max_pause, wanted) in [(None, [1000, 1000]), (Some(Duration::from_secs(60)), [1600, 3200])] {
        let (backoff, mut pauses, mut last) = (Backoff::new(), Vec::new(), Instant::now());
        while pauses.len() < 7 {
            match backoff.attempt().await {
                Ok(attempt) => {
                    attempt.fail("refused", max_pause);
                    pauses.push(std::mem::replace(&mut last, Instant::now()).elapsed().as_millis());
                }
                Err(why) => assert_eq!(why, "refused"),
            }
            advance(Duration::from_millis(50)).await;
        }
        assert_eq!(pauses, [&[0, 100, 200, 400, 800][..], &wanted].concat());
        backoff.end_pause();
        backoff.attempt().await.unwrap().succeed();
        advance(Duration::from_secs(2)).await;
        drop([backoff.attempt().await.unwrap(), backoff.attempt().await.unwrap()]);
        let failed_at = Instant::now();
        backoff.attempt().await.unwrap();
        assert_eq!(failed_at.elapsed().as_millis(), 100, "a timeout begins a new outage with the first pause");
    }
}
