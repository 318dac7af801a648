//! Requests between nodes. 0.5.0 names a request by a number and often by its first byte, which its answer repeats.

use bytes::Bytes;
use prost::Message;
use proto::admin::{Nothing, QueryRequest};
use proto::claims::{Entrust, Request, WillRequest, request, will_request};
use proto::peer::{Call, LongBody, RequestBody, Response, handover};

use super::Form;
use super::messages::{downgrade_messages, join_properties};

/// The kind of a [`RequestBody`].
const TYPED: u32 = 0;
const ADMIN: u32 = 1;
const CLAIMS: u32 = 2;
const RETAINED: u32 = 3;
const REMATCH: u32 = 4;
const TABLES: u32 = 5;
const HANDOFF: u32 = 9;
const PARTITION_LOG: u32 = 10;
const BACKLOG_STORED: u32 = 11;
const ROSTER: u32 = 12;
const DISK_FULL: u32 = 15;
const STOP_STAGE: u32 = 16;
const HANDOVER: u32 = 17;
const LONG: u32 = 18;
const PART: u32 = 19;

// First bytes of `CLAIMS`. No protobuf message begins with these.
const SESSION_BATCH: u8 = 0;
const WILLS: u8 = 1;
const SHARED_BARRIER: u8 = 2;
// First bytes of `HANDOFF`.
const VIEW_CONTROL: u8 = 1;
const CHUNK: u8 = 2;
const DUPLICATE_CHECK: u8 = 3;
const REPLAY: u8 = 4;
const FILTERS: u8 = 6;
const CLIENTS: u8 = 7;
const RAFT: u8 = 16;
// First bytes of `TABLES`, which its answers lack. A length follows the first.
const RULES: u8 = 4 << 3 | 2;
const SETTINGS: u8 = 5 << 3 | 2;

/// How the answer to a call is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerForm {
    pub form: Form,
    /// With a first byte, an empty answer declines the call.
    first_byte: Option<u8>,
}

impl AnswerForm {
    const TYPED: Self = Self { form: Form::Typed, first_byte: None };

    /// `None` declines the call.
    #[must_use]
    pub fn encode(self, answer: Option<Bytes>) -> Option<Bytes> {
        let Some(first) = self.first_byte else { return answer };
        Some(answer.map(|answer| [&[first], &answer[..]].concat().into()).unwrap_or_default())
    }

    /// `None` if the peer has declined the call.
    #[must_use]
    pub fn decode(self, body: Bytes) -> Option<Bytes> {
        let Some(first) = self.first_byte else { return Some(body) };
        body.starts_with(&[first]).then(|| body.slice(1..))
    }
}

/// The kind and the body of a request to a peer that reads this form.
#[must_use]
pub fn encode_call(call: Call, form: Form) -> (u32, Bytes, AnswerForm) {
    if form == Form::Typed {
        return (TYPED, RequestBody { call: Some(call) }.encode_to_vec().into(), AnswerForm::TYPED);
    }
    let (kind, first_byte, body) = match downgrade(call) {
        Call::Admin(it) => (ADMIN, None, it.encode_to_vec()),
        Call::Query(it) => (ADMIN, None, it.encode_to_vec()),
        Call::Claims(it) => (CLAIMS, None, it.encode_to_vec()),
        Call::SessionBatch(it) => (CLAIMS, Some(SESSION_BATCH), it.encode_to_vec()),
        Call::Wills(it) => (CLAIMS, Some(WILLS), it.encode_to_vec()),
        Call::SharedBarrier(it) => (CLAIMS, Some(SHARED_BARRIER), it.encode_to_vec()),
        Call::Users(it) => (TABLES, None, it.encode_to_vec()),
        Call::Rules(it) => (TABLES, None, [vec![RULES], it.encode_length_delimited_to_vec()].concat()),
        Call::Settings(it) => (TABLES, None, [vec![SETTINGS], it.encode_to_vec()].concat()),
        Call::Retained(it) => (RETAINED, None, it.encode_to_vec()),
        Call::ViewControl(it) => (HANDOFF, Some(VIEW_CONTROL), it.into()),
        Call::Raft(it) => (HANDOFF, Some(RAFT), it.into()),
        Call::ReplicaChunk(it) => (HANDOFF, Some(CHUNK), it.encode_to_vec()),
        Call::DuplicateCheck(it) => (HANDOFF, Some(DUPLICATE_CHECK), it.encode_to_vec()),
        Call::Replay(it) => (HANDOFF, Some(REPLAY), it.encode_to_vec()),
        Call::ReplicaFilters(it) => (HANDOFF, Some(FILTERS), it.encode_to_vec()),
        Call::ClientFilter(it) => (HANDOFF, Some(CLIENTS), it.encode_to_vec()),
        Call::Handover(it) => (HANDOVER, None, it.encode_to_vec()),
        Call::Rematch(it) => (REMATCH, None, it.encode_to_vec()),
        Call::PartitionLog(it) => (PARTITION_LOG, None, it.encode_to_vec()),
        Call::Roster(it) => (ROSTER, None, it.into()),
        Call::BacklogStored(it) => (BACKLOG_STORED, None, vec![it.into()]),
        Call::DiskFull(_) => (DISK_FULL, None, vec![0]),
        Call::StopStage(Nothing {}) => (STOP_STAGE, None, Vec::new()),
        Call::Long(it) => (LONG, None, it.encode_to_vec()),
        Call::Part(it) => (PART, None, it.encode_to_vec()),
        Call::Queue(_) => (TYPED, None, Vec::new()), // the peer declines this kind
    };
    (kind, [first_byte.as_slice(), &body].concat().into(), AnswerForm { form, first_byte })
}

/// Reads a request in either form. `None` if it is unknown or malformed.
#[must_use]
pub fn decode_call(kind: u32, body: Bytes) -> Option<(Call, AnswerForm)> {
    fn read<T: Message + Default>(bytes: Bytes) -> Option<T> {
        T::decode(bytes).ok()
    }
    if kind == TYPED {
        return Some((read::<RequestBody>(body)?.call?, AnswerForm::TYPED));
    }
    let (first, rest) = (body.first().copied(), body.slice(body.len().min(1)..));
    let first_byte = first.filter(|first| kind == HANDOFF || kind == CLAIMS && *first <= SHARED_BARRIER);
    let mut call = match (kind, first) {
        (ADMIN, _) => match read::<QueryRequest>(body.clone()).filter(|query| query.question.is_some()) {
            Some(query) => Call::Query(query.into()),
            None => Call::Admin(read(body)?),
        },
        (CLAIMS, Some(SESSION_BATCH)) => Call::SessionBatch(read(rest)?),
        (CLAIMS, Some(WILLS)) => Call::Wills(read(rest)?),
        (CLAIMS, Some(SHARED_BARRIER)) => Call::SharedBarrier(read(rest)?),
        (CLAIMS, _) => Call::Claims(read(body)?),
        (TABLES, Some(RULES)) => Call::Rules(Message::decode_length_delimited(rest).ok()?),
        (TABLES, Some(SETTINGS)) => Call::Settings(read(rest)?),
        (TABLES, _) => Call::Users(read(body)?),
        (RETAINED, _) => Call::Retained(read(body)?),
        (HANDOFF, Some(VIEW_CONTROL)) => Call::ViewControl(rest),
        (HANDOFF, Some(RAFT)) => Call::Raft(rest),
        (HANDOFF, Some(CHUNK)) => Call::ReplicaChunk(read(rest)?),
        (HANDOFF, Some(DUPLICATE_CHECK)) => Call::DuplicateCheck(read(rest)?),
        (HANDOFF, Some(REPLAY)) => Call::Replay(read(rest)?),
        (HANDOFF, Some(FILTERS)) => Call::ReplicaFilters(read(rest)?),
        (HANDOFF, Some(CLIENTS)) => Call::ClientFilter(read(rest)?),
        (HANDOVER, _) => Call::Handover(read(body)?),
        (REMATCH, _) => Call::Rematch(read(body)?),
        (PARTITION_LOG, _) => Call::PartitionLog(read(body)?),
        (ROSTER, _) => Call::Roster(body),
        (BACKLOG_STORED, _) => Call::BacklogStored(*body == [1]),
        (DISK_FULL, _) => Call::DiskFull(Nothing {}),
        (STOP_STAGE, _) => Call::StopStage(Nothing {}),
        (LONG, _) => Call::Long(read(body)?),
        (PART, _) => Call::Part(read(body)?),
        _ => return None,
    };
    match &mut call {
        Call::Claims(Request { what: Some(request::What::Fetch(fetch)), .. }) => fetch.legacy_records = true,
        Call::SessionBatch(batch) => batch.fetches.iter_mut().for_each(|fetch| fetch.legacy_records = true),
        _ => {}
    }
    Some((call, AnswerForm { form: Form::Legacy, first_byte }))
}

/// Converts the messages and records in a call. An unreadable record stays as it is, so that the peer refuses it.
fn downgrade(mut call: Call) -> Call {
    match &mut call {
        Call::Claims(it) => match &mut it.what {
            Some(request::What::Entrust(changes)) => downgrade_wills(changes),
            Some(request::What::Relay(relay)) => relay.entries.iter_mut().for_each(downgrade_entry),
            _ => {}
        },
        Call::Wills(WillRequest { question: Some(will_request::Question::Take(handover)) }) => {
            handover.changes.iter_mut().for_each(downgrade_wills);
        }
        Call::Replay(replay) => {
            for sent in &mut replay.messages {
                if let Ok(message) = store::decode_message(&sent.message) {
                    let mut bytes = Vec::new();
                    store::encode_message_as(&message, Form::Legacy, &mut bytes);
                    sent.message = bytes.into();
                }
            }
        }
        Call::Handover(it) => match &mut it.item {
            Some(handover::Item::Delayed(file)) if let Some(rows) = store::decode_delayed_file(file) => {
                *file = store::encode_delayed_file(&rows, Form::Legacy).into();
            }
            Some(handover::Item::Queue(page)) => page.entries.iter_mut().for_each(downgrade_entry),
            _ => {}
        },
        Call::Rematch(forward) => downgrade_messages(&mut forward.messages, Form::Legacy),
        _ => {}
    }
    call
}

fn downgrade_wills(changes: &mut Entrust) {
    for will in &mut changes.wills {
        will.properties = join_properties(will.metadata.take().as_deref(), &will.properties);
    }
}

fn downgrade_entry<T: AsRef<[u8]> + From<Vec<u8>>>(encoded: &mut T) {
    if let Ok(entry) = store::decode_entry(encoded.as_ref()) {
        let mut bytes = Vec::new();
        store::encode_entry_as(&entry, Form::Legacy, &mut bytes);
        *encoded = bytes.into();
    }
}

/// For 0.5.0, a refusal with a body refers to a long answer.
#[must_use]
pub fn downgrade_response(mut response: Response, form: Form) -> Response {
    if let Some(long) = response.long.take_if(|_| form == Form::Legacy) {
        (response.refused, response.body) = (true, long.encode_to_vec().into());
    }
    response
}

/// Reads a response in either form.
#[must_use]
pub fn upgrade_response(mut response: Response) -> Response {
    if response.refused && !response.body.is_empty() {
        response.long = LongBody::decode(std::mem::take(&mut response.body)).ok();
        response.refused = response.long.is_none();
    }
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proto::admin::{NodeQuestion, node_question, query_request};
    use proto::identities::{Ask, ask};
    use proto::{claims, peer};

    use super::*;

    /// The numbers and bytes are those of 0.5.0.
    #[test]
    fn every_call_has_its_former_bytes() {
        let ask = || Ask { what: Some(ask::What::Compare(7)) };
        let question = NodeQuestion { question: Some(node_question::Question::Node(Nothing {})) };
        let query = QueryRequest { question: Some(query_request::Question::Histories(Nothing {})), ..<_>::default() };
        let (question_bytes, query_bytes) = (question.encode_to_vec(), query.encode_to_vec());
        let calls: [(Call, u32, &[u8]); 26] = [
            (Call::Admin(question.into()), 1, &question_bytes),
            (Call::Query(query.into()), 1, &query_bytes),
            (Call::Claims(Request { hlc: 7, what: None }), 2, b"\x08\x07"),
            (Call::SessionBatch(claims::Batch { kind: 1, ..<_>::default() }), 2, b"\x00\x10\x01"),
            (Call::Wills(WillRequest { question: Some(will_request::Question::IsInSync(7)) }), 2, b"\x01\x10\x07"),
            (Call::SharedBarrier(claims::Nodes { names: vec!["a".into()] }), 2, b"\x02\x0a\x01a"),
            (Call::Retained(<_>::default()), 3, b""),
            (Call::Rematch(<_>::default()), 4, b""),
            (Call::Users(ask()), 5, b"\x11\x07\0\0\0\0\0\0\0"),
            (Call::Rules(ask()), 5, b"\x22\x09\x11\x07\0\0\0\0\0\0\0"),
            (Call::Settings(ask()), 5, b"\x2a\x11\x07\0\0\0\0\0\0\0"),
            (Call::ViewControl("{}".into()), 9, b"\x01{}"),
            (Call::ReplicaChunk(peer::ChunkRequest { at: 7, ..<_>::default() }), 9, b"\x02\x20\x07"),
            (Call::DuplicateCheck(<_>::default()), 9, b"\x03"),
            (Call::Replay(<_>::default()), 9, b"\x04"),
            (Call::ReplicaFilters(<_>::default()), 9, b"\x06"),
            (Call::ClientFilter(7), 9, b"\x07\x08\x07"),
            (Call::Raft("{}".into()), 9, b"\x10{}"),
            (Call::PartitionLog(<_>::default()), 10, b""),
            (Call::BacklogStored(true), 11, b"\x01"),
            (Call::Roster("r".into()), 12, b"r"),
            (Call::DiskFull(Nothing {}), 15, b"\x00"),
            (Call::StopStage(Nothing {}), 16, b""),
            (Call::Handover(peer::Handover { wall: 7, item: None }), 17, b"\x08\x07"),
            (Call::Long(LongBody { id: 1, length: 2, legacy_kind: 3 }), 18, b"\x08\x01\x10\x02\x18\x03"),
            (Call::Part(peer::PartRequest { id: 1, offset: 2 }), 19, b"\x08\x01\x10\x02"),
        ];
        for (call, old_kind, old_body) in calls {
            for form in [Form::Typed, Form::Legacy] {
                let (kind, body, answer) = encode_call(call.clone(), form);
                assert!(form == Form::Typed || (kind, &body[..]) == (old_kind, old_body), "{call:?}: {kind} {body:?}");
                assert_eq!(decode_call(kind, body), Some((call.clone(), answer)));
                assert_eq!(answer.decode(answer.encode(Some(Bytes::new())).unwrap()), Some(Bytes::new()));
                assert_eq!(answer.encode(None).and_then(|body| answer.decode(body)), None);
            }
        }
    }

    #[test]
    fn old_peer_gets_records_and_wills_in_its_form() {
        let fetch = Request { hlc: 1, what: Some(request::What::Fetch(<_>::default())) };
        let (Call::Claims(read), _) = decode_call(CLAIMS, fetch.encode_to_vec().into()).unwrap() else { panic!() };
        assert!(
            matches!(read.what, Some(request::What::Fetch(it)) if crate::legacy::form_of_fetch(&it) == Form::Legacy)
        );

        let entrust = |will| {
            let what = Some(request::What::Entrust(Entrust { wills: vec![will], ..<_>::default() }));
            Call::Claims(Request { hlc: 1, what })
        };
        let typed = claims::Will { metadata: Some(b"\x06\0\x02\x12\x07".into()), ..<_>::default() };
        let old = claims::Will { properties: b"\x26\0\x03\x01by\0\x060::Egc".into(), ..<_>::default() };
        assert_eq!(downgrade(entrust(typed)), entrust(old));
    }

    #[test]
    fn long_answer_is_a_refusal_with_a_body() {
        let typed = Response { long: Some(LongBody { id: 1, length: 2, legacy_kind: 0 }), ..Response::default() };
        let old = downgrade_response(typed.clone(), Form::Legacy);
        assert_eq!(old, Response { refused: true, body: b"\x08\x01\x10\x02"[..].into(), ..Response::default() });
        assert_eq!(upgrade_response(old), typed);
    }
}
