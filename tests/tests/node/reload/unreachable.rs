//! Backends that fail: pauses between connections, and what `doctor` says.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tests::http_service::Service;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::*;

const BACKEND_KINDS: [&str; 4] = ["http", "postgres", "mysql", "redis"];

fn backend_section(role: &str, kind: &str, address: SocketAddr) -> String {
    let keys = match (role, kind) {
        (_, "http") => format!("url = 'http://{address}/${{username}}'"),
        ("auth", "redis") => format!("address = 'redis://{address}'\nquery = 'HMGET u:${{username}} password_hash'"),
        (_, "redis") => format!("address = 'redis://{address}'\nquery = 'HGETALL u:${{username}}'"),
        _ => format!("address = '{address}'\nquery = 'SELECT ${{username}}'"),
    };
    format!("[{role}.{kind}]\n{keys}\ntimeout = '1m'\n")
}

/// Closes each connection, as a load balancer without servers does. Counts them.
async fn closing_server() -> (SocketAddr, Arc<AtomicU32>, JoinSet<()>) {
    let (listener, count) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicU32::new(0)));
    let (address, counted, mut task) = (listener.local_addr().unwrap(), count.clone(), JoinSet::new());
    task.spawn(async move {
        while let Ok(_stream) = listener.accept().await {
            counted.fetch_add(1, Relaxed);
        }
    });
    (address, count, task)
}

async fn connack_code(it: &ConfiguredNode, name: &str) -> u8 {
    Raw::try_connect(it.node.mqtt(), &Connect::v5("").login(name, "word")).await.1.code
}

#[tokio::test]
async fn failed_connections_back_off() {
    let it = ConfiguredNode::start("").await;
    for kind in BACKEND_KINDS {
        let (address, connections, _task) = closing_server().await;
        it.reload(&backend_section("auth", kind, address)).await;
        for number in 0..60 {
            assert_eq!(connack_code(&it, &format!("u{number}")).await, 0x88);
        }
        let before = connections.load(Relaxed);
        assert!(before < 40, "{kind}: {before} connections");
        it.reload(&backend_section("auth", kind, address)).await;
        connack_code(&it, "u").await;
        assert!(connections.load(Relaxed) > before, "{kind}: a reload ends the pause");
    }
}

#[tokio::test]
async fn client_that_breaks_connections_locks_out_nobody() {
    let (listener, mut task) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), JoinSet::new());
    let it = ConfiguredNode::start(&backend_section("auth", "http", listener.local_addr().unwrap())).await;
    task.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut start = [0; 9];
            if stream.read_exact(&mut start).await.is_ok() && start != *b"POST /bad" {
                stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        }
    });
    for _ in 0..12 {
        assert_eq!(connack_code(&it, "bad").await, 0x88);
    }
    assert_eq!(connack_code(&it, "good").await, 0);
}

#[tokio::test]
async fn doctor_tries_every_backend() {
    let (address, _, _task) = closing_server().await;
    let mut text = format!("[auth.jwt]\nkeys = 'http://{address}/'\nissuer = 'i'\naudience = 'a'\n");
    let mut keys = vec!["auth.jwt.keys".to_owned()];
    for (role, kind) in ["auth", "authz"].into_iter().flat_map(|role| BACKEND_KINDS.map(|kind| (role, kind))) {
        text += &backend_section(role, kind, address);
        keys.push(format!("{role}.{kind}"));
    }
    let it = ConfiguredNode::start(&text).await;
    let doctor = async || it.node.ctl().run(&["doctor"]).await.ok().to_string();
    let said = doctor().await;
    for key in keys {
        assert!(said.contains(&format!("a test request to {key} (")), "{key}: {said}");
    }
    for (status, body, findings) in [(200, r#"{"result": "deny"}"#, 0), (200, "<html>", 2), (502, "", 2)] {
        let service = Service::start(move |_| (status, body.to_owned())).await;
        it.reload(&format!("[auth.http]\nurl = '{0}'\n[authz.http]\nurl = '{0}'\n", service.url())).await;
        let said = doctor().await;
        assert_eq!(said.matches("auth_backend").count(), findings, "{said}");
    }
}
