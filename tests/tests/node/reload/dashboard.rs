//! A reload turns the HTTP API and the dashboard on.

use tests::http::get;

use super::*;

#[tokio::test]
async fn reload_turns_the_dashboard_on() {
    let (it, address) = (ConfiguredNode::start("").await, tests::ports::free());
    let mut client = it.client("stays").await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let refused =
        it.try_reload(&format!("mqtt.max_inflight = 7\nhttp.listen = '{}'", taken.local_addr().unwrap())).await;
    assert!(refused.code == 1 && refused.stderr.contains("cannot bind `http.listen`"), "{refused:?}");
    assert_eq!(it.value("mqtt.max_inflight").await, "100");

    it.write(&format!("http.listen = '{address}'\nhttp.hosts = ['test']"));
    it.node.ctl().run(&["conf", "reload", "--dry-run"]).await.ok();
    assert!(is_closed(address).await);
    it.node.ctl().run(&["conf", "reload"]).await.ok();
    assert_eq!(get(address, "/").await.unwrap().0, 200);
    assert_eq!(get(address, "/api/v5/clients").await.unwrap().0, 401);
    let link = it.node.ctl().run(&["dashboard"]).await.ok();
    assert!(link["url"].as_str().unwrap().contains(&address.to_string()), "{link}");
    assert_eq!(publish(&mut client, "a", 1, true).await, 0);

    assert_eq!(it.reload("").await["n1"]["changes"][0]["needs_restart"], true);
    assert_eq!(get(address, "/").await.unwrap().0, 200);
}
