//! A client of a node's management API, for data that no brokerctl command shows.

use std::path::Path;

use hyper_util::rt::TokioIo;
use proto::admin::admin_client::AdminClient;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AskRequest, NodeQuestion};
use tokio::net::UnixStream;
use tonic::transport::Channel;

#[derive(Debug)]
pub struct Admin(AdminClient<Channel>);

impl Admin {
    pub async fn connect(socket: &Path) -> Result<Self, String> {
        let stream = UnixStream::connect(socket).await.map_err(|error| error.to_string())?;
        let mut stream = Some(TokioIo::new(stream));
        let connect = tower::service_fn(move |_| {
            std::future::ready(stream.take().ok_or_else(|| std::io::Error::other("the connection is gone")))
        });
        let builder = Channel::from_static("http://brokerd");
        let channel = builder.connect_with_connector(connect).await.map_err(|error| error.to_string())?;
        Ok(Self(AdminClient::new(channel)))
    }

    /// Queries only this node. Returns the node's reason as the error if it does not answer.
    pub async fn query(&mut self, question: Question) -> Result<Vec<Answer>, String> {
        let question = Some(NodeQuestion { question: Some(question) });
        let request = AskRequest { question, here: true, timeout_ms: 2000, ..AskRequest::default() };
        let mut parts = self.0.ask(request).await.map_err(|status| status.to_string())?.into_inner();
        let mut answers = Vec::new();
        while let Some(part) = parts.message().await.map_err(|status| status.to_string())? {
            match part.part {
                Some(Part::Answer(answer)) => answers.extend(answer.answer),
                Some(Part::Summary(summary)) => {
                    if let Some(silent) = summary.silent.into_iter().next() {
                        return Err(silent.reason);
                    }
                }
                None => {}
            }
        }
        Ok(answers)
    }
}
