//! The connection to a broker's management API, with its deadlines and token.

use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use proto::admin::admin_client::AdminClient;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::query_client::QueryClient;
use proto::admin::{
    AskPart, AskRequest, ImportReply, JoinRequest, LeaveRequest, Member, NodeAnswer, NodeQuestion, Ordered, Piece,
    QueryRequest, Sight, Silent, Summary, Told, query_reply, query_request,
};
use proto::endpoint::{self, Endpoint};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Streaming};
use tower::service_fn;

use crate::args::GlobalArgs;
use crate::encrypted;
use crate::failure::Failure;
use files::words::printable;

/// An answer can have a retained message of the largest size in MQTT.
const MAX_ANSWER_BYTES: usize = 257 << 20;

/// The broker waits up to 10 s to appear in its peers' view, and gives up after 15 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(16);
/// Importing millions of messages is limited only by the disks. A lost connection is detected at once.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(3600);

/// A connection to a broker. Clones share it.
#[derive(Clone)]
pub(crate) struct Api {
    client: AdminClient<Channel>,
    queries: QueryClient<Channel>,
    token: Option<MetadataValue<Ascii>>,
    endpoint: Endpoint,
    timeout: Duration,
    deadline: Instant,
    node: Option<String>,
}

/// The nodes that answer a question, unless `--node` names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueryScope {
    Cluster,
    /// The node we are connected to.
    Local,
}

impl Api {
    pub(crate) async fn connect(global: &GlobalArgs) -> Result<Self, Failure> {
        let endpoint = match &global.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => default_endpoint()?,
        };
        let deadline = Instant::now() + global.timeout;
        let (place, ca) = (endpoint.clone(), global.ca_file.clone());
        let dialing = async {
            let task = background_runtime()?.spawn(async move { dial(&place, ca.as_deref()).await });
            task.await.map_err(io::Error::other)?
        };
        let dialed = timeout_at(deadline, dialing).await.map_err(|_| timed_out(&endpoint, global.timeout))?;
        let channel = dialed.map_err(|error| unreachable(&endpoint, error))?;
        let token = load_token(&endpoint, global)?;
        Ok(Self {
            queries: QueryClient::new(channel.clone()).max_decoding_message_size(MAX_ANSWER_BYTES),
            client: AdminClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES),
            token,
            endpoint,
            timeout: global.timeout,
            deadline,
            node: global.node.clone(),
        })
    }

    /// Asks a question. `limit` applies to lists; 0 means no limit.
    pub(crate) async fn ask(
        &mut self,
        scope: QueryScope,
        question: Question,
        limit: u64,
    ) -> Result<AnswerStream, Failure> {
        let node = self.node.clone().unwrap_or_default();
        // The broker must report an unresponsive node before our own timeout ends.
        let patience = self.timeout.mul_f32(0.8);
        let request = AskRequest {
            question: Some(NodeQuestion { question: Some(question) }),
            here: node.is_empty() && scope == QueryScope::Local,
            node,
            limit,
            timeout_ms: u32::try_from(patience.as_millis()).unwrap_or(u32::MAX).max(1),
        };
        let request = self.with_token(request);
        let response = timeout_at(self.deadline, self.client.ask(request)).await;
        let stream = response.map_err(|_| timed_out(&self.endpoint, self.timeout))??.into_inner();
        Ok(AnswerStream { stream, endpoint: self.endpoint.clone(), timeout: self.timeout, summary: None })
    }

    /// Queries `node`, else the node of `--node`, else the connected one.
    pub(crate) async fn query(
        &mut self,
        node: Option<String>,
        question: query_request::Question,
    ) -> Result<query_reply::Answer, Failure> {
        let answer = self.query_if_supported(node, question).await?;
        answer.ok_or_else(|| Failure::Failed("the node does not support this: use the brokerctl of its release".into()))
    }

    /// `None` if the node lacks the feature.
    pub(crate) async fn query_if_supported(
        &mut self,
        node: Option<String>,
        question: query_request::Question,
    ) -> Result<Option<query_reply::Answer>, Failure> {
        let request =
            QueryRequest { node: node.or_else(|| self.node.clone()).unwrap_or_default(), question: Some(question) };
        let request = self.with_token(request);
        match with_timeout(&self.endpoint, self.timeout, self.queries.ask(request)).await? {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
            reply => match reply?.into_inner().answer {
                Some(query_reply::Answer::Error(why)) => Err(Failure::Failed(why)),
                answer => Ok(answer),
            },
        }
    }

    /// Collects all answers to a question. Use it for small answers only.
    pub(crate) async fn ask_all(&mut self, scope: QueryScope, question: Question) -> Result<GatheredAnswers, Failure> {
        let mut answers = self.ask(scope, question, 0).await?;
        let mut gathered = Vec::new();
        while let Some((node, answer)) = answers.next().await? {
            gathered.extend(answer.answer.map(|answer| (node, answer)));
        }
        gathered.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(GatheredAnswers { answers: gathered, summary: answers.summary.unwrap_or_default() })
    }

    /// Like [`Self::ask_all`], with the full timeout again.
    pub(crate) async fn ask_all_with_new_timeout(
        &mut self,
        scope: QueryScope,
        question: Question,
    ) -> Result<GatheredAnswers, Failure> {
        self.deadline = Instant::now() + self.timeout;
        self.ask_all(scope, question).await
    }

    /// Like [`Self::ask_all_with_new_timeout`], with `node` in the place of `--node`.
    pub(crate) async fn ask_with_target_node(
        &mut self,
        node: Option<String>,
        scope: QueryScope,
        question: Question,
    ) -> Result<GatheredAnswers, Failure> {
        let named = self.set_target_node(node);
        let gathered = self.ask_all_with_new_timeout(scope, question).await;
        self.set_target_node(named);
        gathered
    }

    /// Asks one node, with the full timeout again, and returns all pages of its answer.
    pub(crate) async fn ask_all_pages(&mut self, node: &str, question: Question) -> Result<Vec<Answer>, Failure> {
        self.ask_pages_of(Some(node.to_owned()), question).await
    }

    /// Like [`Self::ask_all_pages`], for the connected node.
    pub(crate) async fn ask_local_pages(&mut self, question: Question) -> Result<Vec<Answer>, Failure> {
        self.ask_pages_of(None, question).await
    }

    async fn ask_pages_of(&mut self, node: Option<String>, question: Question) -> Result<Vec<Answer>, Failure> {
        let mut gathered = self.ask_with_target_node(node, QueryScope::Local, question).await?;
        let answers = std::mem::take(&mut gathered.answers);
        gathered.ensure_complete()?;
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    }

    pub(crate) async fn ask_one(&mut self, node: &str, question: Question) -> Result<Answer, Failure> {
        self.ask_all_pages(node, question).await?.pop().ok_or_else(Failure::unexpected)
    }

    /// Asks the connected node, regardless of `--node`.
    pub(crate) async fn ask_local(&mut self, question: Question) -> Result<Answer, Failure> {
        self.ask_with_target_node(None, QueryScope::Local, question).await?.into_answer()
    }

    pub(crate) fn lower_timeout(&mut self, patience: Duration) {
        self.timeout = self.timeout.min(patience);
    }

    pub(crate) fn raise_timeout(&mut self, timeout: Duration) {
        self.timeout = self.timeout.max(timeout);
    }

    pub(crate) const fn has_target_node(&self) -> bool {
        self.node.is_some()
    }

    /// Sends later questions to this node only, or to all. Returns the previous setting.
    pub(crate) fn set_target_node(&mut self, node: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.node, node)
    }

    pub(crate) async fn join(&mut self, seed: String) -> Result<Vec<Member>, Failure> {
        let request = self.with_token(JoinRequest { seed });
        let response = with_timeout(&self.endpoint, JOIN_TIMEOUT.max(self.timeout), self.client.join(request)).await?;
        Ok(response?.into_inner().members)
    }

    pub(crate) async fn leave(&mut self) -> Result<(), Failure> {
        let request = self.with_token(LeaveRequest {});
        let response = with_timeout(&self.endpoint, JOIN_TIMEOUT.max(self.timeout), self.client.leave(request)).await?;
        Ok(response.map(drop)?)
    }

    /// Sends an archive and waits until the node has read all of it.
    pub(crate) async fn import(
        &mut self,
        pieces: impl Iterator<Item = Piece> + Send + 'static,
    ) -> Result<ImportReply, Failure> {
        let request = self.with_token(tokio_stream::iter(pieces));
        let timeout = IMPORT_TIMEOUT.max(self.timeout);
        Ok(with_timeout(&self.endpoint, timeout, self.client.import(request)).await??.into_inner())
    }

    fn with_token<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request
    }
}

/// All answers to a small question, sorted by node.
pub(crate) struct GatheredAnswers {
    pub(crate) answers: Vec<(String, Answer)>,
    summary: Summary,
}

impl GatheredAnswers {
    /// The answer of the one node that was asked.
    pub(crate) fn into_answer(mut self) -> Result<Answer, Failure> {
        match self.answers.pop() {
            Some((_, answer)) => Ok(answer),
            None => self.ensure_complete().and(Err(Failure::unexpected())),
        }
    }

    /// The answers to [`Question::Sight`], by node.
    pub(crate) fn into_node_reports(self) -> Vec<(String, Sight)> {
        let sight = |(node, answer)| if let Answer::Sight(sight) = answer { Some((node, sight)) } else { None };
        self.answers.into_iter().filter_map(sight).collect()
    }

    /// The nodes that found the subject of an order. Fails if one of them could not carry it out.
    pub(crate) fn changed_nodes(&self) -> Result<Vec<&str>, Failure> {
        let mut nodes = Vec::new();
        for (node, answer) in &self.answers {
            let Answer::Ordered(Ordered { is_found: true, why }) = answer else { continue };
            if !why.is_empty() {
                return Err(Failure::Failed(format!("`{node}`: {why}")));
            }
            nodes.push(node.as_str());
        }
        Ok(nodes)
    }

    /// Fails unless every running member answered. Call it after printing the answers.
    pub(crate) fn ensure_complete(self) -> Result<(), Failure> {
        ensure_complete(self.summary.silent)
    }

    /// Like [`Self::ensure_complete`], but prints the reason once if all nodes refused for the same reason.
    pub(crate) fn ensure_accepted(self) -> Result<(), Failure> {
        let silent = &self.summary.silent;
        match silent.first() {
            Some(first) if silent.iter().all(|one| one.refused && one.reason == first.reason) => {
                Err(Failure::Failed(first.reason.clone()))
            }
            _ => self.ensure_complete(),
        }
    }

    /// Removes the nodes that have refused the question, and returns their names.
    pub(crate) fn take_refusals(&mut self) -> Vec<String> {
        self.summary.silent.extract_if(.., |one| one.refused).map(|one| one.node).collect()
    }

    pub(crate) fn unresponsive_nodes(&self) -> &[Silent] {
        &self.summary.silent
    }

    /// The error for an item that no node returned. Reports unresponsive members instead, because they may have it.
    pub(crate) fn not_found(self, what: String) -> Failure {
        not_found(self.summary, what)
    }

    /// Prints the members that were not asked because they are down. Call it after changes that concern every node.
    pub(crate) fn print_down_nodes(&self, err: &mut dyn Write) -> Result<(), Failure> {
        print_down_nodes(&self.summary, err)
    }
}

pub(crate) fn print_down_nodes(summary: &Summary, err: &mut dyn Write) -> Result<(), Failure> {
    match describe_down_nodes(summary) {
        None => Ok(()),
        Some(absent) => Ok(writeln!(err, "not asked: {}", printable(&absent))?),
    }
}

pub(crate) struct AnswerStream {
    stream: Streaming<AskPart>,
    endpoint: Endpoint,
    timeout: Duration,
    summary: Option<Summary>,
}

impl AnswerStream {
    pub(crate) async fn next(&mut self) -> Result<Option<(String, NodeAnswer)>, Failure> {
        loop {
            match with_timeout(&self.endpoint, self.timeout, self.stream.message()).await?? {
                Some(AskPart { node, part: Some(Part::Answer(answer)) }) => return Ok(Some((node, answer))),
                Some(AskPart { part: Some(Part::Summary(summary)), .. }) => self.summary = Some(summary),
                Some(_) => {}
                None if self.summary.is_some() => return Ok(None),
                None => {
                    let why = "the broker closed the connection before the end of its answer";
                    return Err(Failure::Unreachable(why.into()));
                }
            }
        }
    }

    pub(crate) fn ensure_complete(self) -> Result<(), Failure> {
        ensure_complete(self.summary.unwrap_or_default().silent)
    }

    /// Whether every running member answered. `false` until all pages have arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.summary.as_ref().is_some_and(|summary| summary.silent.is_empty())
    }

    pub(crate) fn print_down_nodes(&self, err: &mut dyn Write) -> Result<(), Failure> {
        self.summary.as_ref().map_or(Ok(()), |summary| print_down_nodes(summary, err))
    }

    pub(crate) fn not_found(self, what: String) -> Failure {
        not_found(self.summary.unwrap_or_default(), what)
    }
}

pub(crate) fn not_found(summary: Summary, what: String) -> Failure {
    let what = match describe_down_nodes(&summary) {
        Some(absent) => format!("{what}; {absent}"),
        None => what,
    };
    ensure_complete(summary.silent).err().unwrap_or(Failure::NotFound(what))
}

fn describe_down_nodes(summary: &Summary) -> Option<String> {
    let each: Vec<_> = summary.absent.iter().map(|one| format!("`{}` is {}", one.node, one.state)).collect();
    (!each.is_empty()).then(|| each.join(", "))
}

pub(crate) fn ensure_complete(silent: Vec<Silent>) -> Result<(), Failure> {
    match silent.as_slice() {
        [] => Ok(()),
        all if all.iter().all(|one| one.refused) => Err(Failure::refused(all)),
        _ => Err(Failure::Partial(silent)),
    }
}

/// Fails unless every running node has stored a change of a replicated table.
pub(crate) fn ensure_replicated<'a>(nodes: impl IntoIterator<Item = &'a Told>) -> Result<(), Failure> {
    let silent = |told: &Told| Silent {
        node: told.node.clone(),
        reason: format!("{}; the node stores the change as soon as it can", told.error),
        refused: false,
    };
    ensure_complete(nodes.into_iter().filter(|told| !told.error.is_empty()).map(silent).collect())
}

/// The socket of this user's broker, or of the system broker. Checks that no other user can have created it.
fn default_endpoint() -> Result<Endpoint, Failure> {
    let socket = endpoint::default_socket();
    if let Some(dir) = socket.parent() {
        endpoint::check_brokers_dir(dir).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::Unreachable(format!(
                "no broker of this user runs here (`{}` does not exist): start brokerd, run brokerctl as its user, \
                 or give --endpoint",
                dir.display()
            )),
            _ => Failure::Unauthorised(format!("refused to use the default socket: {error}: give --endpoint")),
        })?;
    }
    Ok(Endpoint::Unix(socket))
}

/// Runs connections on a thread of their own. The main thread blocks while nobody reads the output (`| less`), and a
/// node drops a caller that does not answer for 20 s.
fn background_runtime() -> io::Result<Handle> {
    static RUNTIME: OnceLock<Handle> = OnceLock::new();
    if platform::simulation::is_active() {
        return Ok(Handle::current());
    }
    if let Some(handle) = RUNTIME.get() {
        return Ok(handle.clone());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    // The thread ends with the process.
    std::thread::Builder::new()
        .name("connections".into())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(RUNTIME.get_or_init(|| handle).clone())
}

async fn dial(endpoint: &Endpoint, ca: Option<&Path>) -> io::Result<Channel> {
    match endpoint {
        Endpoint::Unix(path) => open_channel(UnixStream::connect(path).await?).await,
        Endpoint::Tcp(address) => {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            open_channel(stream).await
        }
        Endpoint::Tls(host, port) => open_channel(encrypted::connect(host, *port, ca).await?).await,
    }
}

async fn open_channel(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> io::Result<Channel> {
    let mut stream = Some(TokioIo::new(stream));
    let broken = || io::Error::other("the connection was closed");
    let connector = service_fn(move |_| std::future::ready(stream.take().ok_or_else(broken)));
    // gRPC requires a URI, but nothing resolves this one.
    Channel::from_static("http://brokerd").connect_with_connector(connector).await.map_err(io::Error::other)
}

/// The token for a TCP endpoint. If no file was named and the default one does not exist, the broker decides whether it
/// needs a token.
fn load_token(endpoint: &Endpoint, global: &GlobalArgs) -> Result<Option<MetadataValue<Ascii>>, Failure> {
    let port = match endpoint {
        Endpoint::Unix(_) => return Ok(None),
        Endpoint::Tcp(address) => address.port(),
        Endpoint::Tls(_, port) => *port,
    };
    let file = global.token_file.clone().unwrap_or_else(|| endpoint::default_token_file(port));
    let token = match endpoint::read_token(&file) {
        Ok(token) => token,
        Err(error) if error.kind() == io::ErrorKind::NotFound && global.token_file.is_none() => return Ok(None),
        Err(error) => return Err(Failure::Unauthorised(format!("cannot read the token: {error}"))),
    };
    // Some Windows editors start a file with a byte order mark.
    let bearer = format!("Bearer {}", token.trim_start_matches('\u{feff}')).parse();
    bearer.map(Some).map_err(|_| Failure::Unauthorised(format!("`{}` does not contain a token", file.display())))
}

fn unreachable(endpoint: &Endpoint, error: io::Error) -> Failure {
    let why = format!("cannot reach a broker at `{endpoint}`: ");
    match error.kind() {
        io::ErrorKind::PermissionDenied => Failure::Unauthorised(
            why + "only the broker's user and root have access: try `sudo brokerctl`, or start your own broker",
        ),
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => Failure::Unreachable(
            why + "nothing listens there: start brokerd, or give its address with --endpoint or BROKERCTL_ENDPOINT",
        ),
        _ => Failure::Unreachable(why + &error.to_string()),
    }
}

async fn with_timeout<T>(endpoint: &Endpoint, timeout: Duration, call: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::time::timeout(timeout, call).await.map_err(|_| timed_out(endpoint, timeout))
}

fn timed_out(endpoint: &Endpoint, patience: Duration) -> Failure {
    Failure::Unreachable(format!("no answer from `{endpoint}` within {patience:?}"))
}
