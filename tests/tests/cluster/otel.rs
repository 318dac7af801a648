//! What a cluster reports to an OpenTelemetry collector: the path of a message between nodes, and the metrics of each
//! node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use prost::Message;
use proto::otlp::any_value::Value;
use proto::otlp::metric::Data;
use proto::otlp::{ExportMetricsServiceRequest, ExportTraceServiceRequest, KeyValue, Resource, Span};
use tests::cluster::{Cluster, wait_for_routes};
use tests::packet::{Connect, PublishOut, Version, user_property};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

type PostedRequests = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

struct Collector {
    address: SocketAddr,
    posts: PostedRequests,
    task: JoinHandle<()>,
}

impl Collector {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, posts) = (listener.local_addr().unwrap(), PostedRequests::default());
        let taken = posts.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A node that stops may break its request off.
                if let Some(post) = read_request(stream).await {
                    taken.lock().unwrap().push(post);
                }
            }
        });
        Self { address, posts, task }
    }

    fn decoded_posts<M: Message + Default>(&self, path: &str) -> Vec<M> {
        let posts = self.posts.lock().unwrap();
        posts.iter().filter(|(to, _)| to == path).map(|(_, body)| M::decode(body.as_slice()).unwrap()).collect()
    }

    fn spans(&self, trace: &[u8]) -> Vec<(String, Span)> {
        let requests = self.decoded_posts::<ExportTraceServiceRequest>("/v1/traces").into_iter();
        let of_nodes = requests.flat_map(|request| request.resource_spans);
        let spans = of_nodes.flat_map(|of_node| {
            let node = node(of_node.resource.as_ref());
            let spans = of_node.scope_spans.into_iter().flat_map(|scope| scope.spans);
            spans.map(move |span| (node.clone(), span)).collect::<Vec<_>>()
        });
        spans.filter(|(_, span)| span.trace_id == trace).collect()
    }

    fn counter(&self, name: &str) -> BTreeMap<String, i64> {
        let requests = self.decoded_posts::<ExportMetricsServiceRequest>("/v1/metrics").into_iter();
        let mut found = BTreeMap::new();
        for of_node in requests.flat_map(|request| request.resource_metrics) {
            let metrics = of_node.scope_metrics.into_iter().flat_map(|scope| scope.metrics);
            for metric in metrics.filter(|metric| metric.name == name) {
                let Some(Data::Sum(sum)) = metric.data else { panic!("{name} is no sum") };
                assert!(
                    sum.is_monotonic && sum.data_points[0].time_unix_nano > sum.data_points[0].start_time_unix_nano
                );
                found.insert(node(of_node.resource.as_ref()), sum.data_points[0].as_int);
            }
        }
        found
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn read_request(stream: TcpStream) -> Option<(String, Vec<u8>)> {
    let (mut stream, mut path, mut length) = (BufReader::new(stream), String::new(), 0);
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        let lower = line.trim_end().to_ascii_lowercase();
        if let Some(rest) = line.strip_prefix("POST ") {
            path = rest.split(' ').next()?.to_owned();
        } else if let Some(value) = lower.strip_prefix("content-length: ") {
            length = value.parse().ok()?;
        } else if let Some(value) = lower.strip_prefix("content-type: ") {
            assert_eq!(value, "application/x-protobuf");
        } else if lower.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok()?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.ok()?;
    Some((path, body))
}

fn attribute_text(attributes: &[KeyValue], key: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    match found.and_then(|attribute| attribute.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{key} is {other:?} in {attributes:?}"),
    }
}

fn node(resource: Option<&Resource>) -> String {
    let attributes = &resource.unwrap().attributes;
    assert_eq!(attribute_text(attributes, "service.name"), "brokerd");
    attribute_text(attributes, "service.instance.id")
}

#[tokio::test]
async fn collector_sees_message_trace_and_metrics() {
    let collector = Collector::start().await;
    let endpoint = format!("http://{}", collector.address);
    let cluster = Cluster::start_with(2, |options| {
        options.set("otel.endpoint", &endpoint).set("otel.sample", "1").set("otel.metrics", "200ms")
    })
    .await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let mut panel = Raw::connect(second.mqtt(), &Connect::v5("panel")).await;
    panel.subscribe("plant/+", 1).await;
    wait_for_routes(first, vec![("plant/+".into(), "n2".into())]).await;

    // The publisher traces too, and the cluster's spans belong to its trace.
    let mut press = Raw::connect(first.mqtt(), &Connect::v5("press")).await;
    let context = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let properties = user_property("traceparent", context);
    press.send(&PublishOut { properties, ..PublishOut::new("plant/1", b"9", 1, 1) }.encode(Version::V5)).await;
    panel.receive().await;

    let trace = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes();
    let spans = eventually(MAX_WAIT, "three steps", async || {
        let spans = collector.spans(&trace);
        if spans.len() == 3 { Ok(spans) } else { Err(format!("{spans:?}")) }
    })
    .await;
    let step = |name: &str| spans.iter().find(|(_, span)| span.name == name).unwrap();
    let ((here, receive), (_, forward), (there, deliver)) = (step("receive"), step("forward"), step("deliver"));
    assert_eq!((here.as_str(), there.as_str()), ("n1", "n2"));
    assert_eq!(receive.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
    assert_eq!((&forward.parent_span_id, &deliver.parent_span_id), (&receive.span_id, &forward.span_id));
    assert_eq!(attribute_text(&receive.attributes, "messaging.client.id"), "press");
    assert_eq!(attribute_text(&receive.attributes, "mqtt.nodes"), "n2");
    assert_eq!(attribute_text(&deliver.attributes, "messaging.destination.name"), "plant/1");
    assert_eq!(attribute_text(&deliver.attributes, "mqtt.sent"), "1");

    eventually(MAX_WAIT, "figures of both", async || {
        let received = collector.counter("brokerd.packets.publish.received");
        if received == BTreeMap::from([("n1".into(), 1), ("n2".into(), 0)]) {
            Ok(())
        } else {
            Err(format!("{received:?}"))
        }
    })
    .await;

    // Without a collector, there is an alarm, but messages continue to flow.
    drop(collector);
    eventually(MAX_WAIT, "status names it", async || {
        let status = first.ctl().run(&["status"]).await.ok();
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let is_it = |alarm: &serde_json::Value| {
            alarm["name"] == "otel" && alarm["next"].as_str() == Some(&format!("curl -i {endpoint}/v1/metrics"))
        };
        if alarms.iter().any(is_it) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    press.publish("plant/2", b"9", 1).await;
    assert_eq!(panel.receive().await.topic, "plant/2");
}
