//! Sends one report to a collector, by HTTP/1.1 or gRPC. Each report has its own connection, because they are seconds
//! apart. Limits the time and the size of the response.

use brokerd_base::escape_for_log;
use brokerd_base::http_client::{HttpError, HttpRequest, HttpService};
use brokerd_config::{Collector, Protocol};
use hyper::Method;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use prost::Message;
use proto::otlp::{ExportResponse, PartialSuccess};
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

const MAX_RESPONSE_SIZE: usize = 64 * 1024;

/// Sends a report. Returns the refused part of an accepted report. `service` is the gRPC path.
///
/// # Errors
/// Why the collector did not take the report.
pub(super) async fn post<M>(to: &Collector, service: &'static str, report: M) -> Result<PartialSuccess, String>
where
    M: Message + Default + 'static,
{
    let posting = async {
        match to.protocol {
            Protocol::Http => post_http(to, report.encode_to_vec()).await,
            Protocol::Grpc => post_grpc(to, service, report).await,
        }
    };
    let posted = tokio::time::timeout(to.timeout, posting).await;
    posted.unwrap_or_else(|_| Err(format!("no answer within {:?}", to.timeout)))
}

async fn post_http(to: &Collector, body: Vec<u8>) -> Result<PartialSuccess, String> {
    const PROTOBUF: HeaderValue = HeaderValue::from_static("application/x-protobuf");
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, PROTOBUF), (ACCEPT, PROTOBUF)]);
    for (name, value) in &to.headers {
        let header = name.parse::<HeaderName>().ok().zip(value.expose().parse().ok());
        headers.extend([header.ok_or_else(|| format!("the header `{}` is not valid in HTTP", escape_for_log(name)))?]);
    }
    let (base, keys) = (to.base.clone(), files::tls::Keys::TLS_CA);
    let service = HttpService { base, tls: None, keys, max_response: MAX_RESPONSE_SIZE, is_guarded: false };
    let request = HttpRequest { method: Method::POST, path: to.path.clone(), headers, body: Some(body.into()) };
    // An unreadable response with a success status still means that the report was accepted.
    let answer = match service.send(request).await {
        Ok(response) if !response.status().is_success() => return Err(format!("it answers {}", response.status())),
        Ok(response) => ExportResponse::decode(response.into_body()).ok(),
        Err(HttpError::TooLarge) => None,
        Err(error) => return Err(error.to_string()),
    };
    Ok(answer.and_then(|answer| answer.partial_success).unwrap_or_default())
}

async fn post_grpc<M>(to: &Collector, service: &'static str, report: M) -> Result<PartialSuccess, String>
where
    M: Message + Default + 'static,
{
    let endpoint = Endpoint::from_shared(to.base.clone()).map_err(|error| format!("is no URL: {error}"))?;
    let channel = endpoint.connect().await.map_err(|error| {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        format!("cannot connect: {error}{cause}")
    })?;
    let mut client = Grpc::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
    client.ready().await.map_err(|error| format!("the connection broke: {error}"))?;
    let mut request = tonic::Request::new(report);
    for (name, value) in &to.headers {
        if let (Ok(name), Ok(value)) = (name.parse::<AsciiMetadataKey>(), AsciiMetadataValue::try_from(value.expose()))
        {
            request.metadata_mut().insert(name, value);
        }
    }
    let codec = ProstCodec::<M, ExportResponse>::default();
    let answer = client.unary(request, PathAndQuery::from_static(service), codec).await;
    let answer =
        answer.map_err(|status| format!("it answers {:?}: {}", status.code(), escape_for_log(status.message())))?;
    Ok(answer.into_inner().partial_success.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::convert::Infallible;
    use std::time::Duration;

    use brokerd_config::Secret;
    use http_body_util::{BodyExt, Full};
    use hyper::body::{Bytes, Incoming};
    use hyper::server::conn::{http1, http2};
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use proto::otlp::ExportMetricsServiceRequest;
    use tokio::net::TcpListener;

    use super::*;

    const SERVICE: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

    fn partial_rejection() -> PartialSuccess {
        PartialSuccess { rejected: 3, error_message: "too old".into() }
    }

    /// Answers one report. In gRPC over HTTP/2, a flag and a length precede each message, and the status follows.
    async fn handle_report(
        request: Request<Incoming>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
        assert_eq!(
            (request.method(), &request.headers()["api-key"]),
            (&Method::POST, &HeaderValue::from_static("word"))
        );
        let is_grpc = request.headers()[CONTENT_TYPE] == "application/grpc";
        assert_eq!(request.uri().path(), if is_grpc { SERVICE } else { "/v1/metrics" });
        let report = request.into_body().collect().await.unwrap().to_bytes();
        ExportMetricsServiceRequest::decode(&report[if is_grpc { 5 } else { 0 }..]).unwrap();
        let mut answer = ExportResponse { partial_success: Some(partial_rejection()) }.encode_to_vec();
        if is_grpc {
            answer = [&[0][..], &u32::try_from(answer.len()).unwrap().to_be_bytes(), &answer].concat();
        }
        let trailers: HeaderMap =
            [("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))].into_iter().collect();
        let body = Full::new(Bytes::from(answer)).with_trailers(async move { is_grpc.then_some(Ok(trailers)) });
        Ok(Response::builder().header(CONTENT_TYPE, "application/grpc").body(body).unwrap())
    }

    #[tokio::test]
    async fn partial_success_is_returned() {
        for protocol in [Protocol::Http, Protocol::Grpc] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let to = Collector {
                base: format!("http://{}", listener.local_addr().unwrap()),
                path: "/v1/metrics".into(),
                protocol,
                headers: vec![("api-key".into(), Secret::new("word".into()))],
                timeout: Duration::from_secs(20),
            };
            let collector = tokio::spawn(async move {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                match protocol {
                    Protocol::Http => http1::Builder::new().serve_connection(stream, service_fn(handle_report)).await,
                    Protocol::Grpc => {
                        http2::Builder::new(TokioExecutor::new())
                            .serve_connection(stream, service_fn(handle_report))
                            .await
                    }
                }
            });
            let posted = post(&to, SERVICE, ExportMetricsServiceRequest::default()).await;
            assert_eq!(posted, Ok(partial_rejection()), "{protocol:?}");
            collector.abort();
        }
    }
}
