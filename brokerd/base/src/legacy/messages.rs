//! Messages between nodes. 0.5.0 has their metadata among the properties, and their importance in a field for epochs.

use mqtt::Message;
use proto::peer::{self, Forward, Importance};

use super::Form;

/// The mark on the first message of a backlog. Other marks are the numbers of [`Importance`].
const BACKLOG: u64 = u64::MAX;

/// A message from a peer or from a file, in either form. `None` if its metadata is malformed.
#[inline]
#[must_use]
pub fn message_of(topic: &str, metadata: Option<&[u8]>, properties: &[u8], payload: &[u8]) -> Option<Message> {
    let form = if metadata.is_some() { Form::Typed } else { Form::Legacy };
    form.join_message(topic, metadata.unwrap_or_default(), properties, payload)
}

/// The properties that stand for both arguments.
pub(super) fn join_properties(metadata: Option<&[u8]>, properties: &[u8]) -> Vec<u8> {
    let message = message_of("", metadata, properties, &[]).unwrap_or_default();
    Form::Legacy.split_message(&message).0.into_owned()
}

/// Prepares messages for a peer that reads this form.
pub fn downgrade_messages(messages: &mut [peer::Message], form: Form) {
    if form == Form::Legacy {
        for sent in messages {
            sent.properties = join_properties(sent.metadata.take().as_deref(), &sent.properties).into();
            sent.legacy_mark = std::mem::take(&mut sent.importance).cast_unsigned().into();
        }
    }
}

/// Like [`downgrade_messages`], for a frame.
#[inline]
pub fn downgrade_forward(forward: &mut Forward, form: Form) {
    if form == Form::Legacy {
        downgrade_messages(&mut forward.messages, form);
        if let Some(first) = forward.messages.first_mut().filter(|_| std::mem::take(&mut forward.is_backlog)) {
            first.legacy_mark = BACKLOG;
        }
    }
}

/// Reads the marks of a frame in either form. [`message_of`] reads the metadata.
#[inline]
pub fn upgrade_forward(forward: &mut Forward) {
    if let Some(first) = forward.messages.first().filter(|first| first.metadata.is_none()) {
        forward.is_backlog = first.legacy_mark == BACKLOG;
        for sent in &mut forward.messages {
            let importance = i32::try_from(sent.legacy_mark).ok().and_then(|mark| Importance::try_from(mark).ok());
            sent.set_importance(importance.unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_for_an_old_peer_has_marks_and_a_property() {
        let metadata = Some(b"\x03\0\x01a"[..].into());
        let sent = peer::Message { metadata, importance: Importance::Unrepeatable.into(), ..peer::Message::default() };
        let mut forward = Forward { messages: vec![sent; 2], is_backlog: true, ..Forward::default() };
        downgrade_forward(&mut forward, Form::Legacy);
        let old = |legacy_mark| peer::Message {
            properties: b"\x26\0\x03\x01by\0\x02@a"[..].into(),
            legacy_mark,
            ..peer::Message::default()
        };
        assert_eq!(forward, Forward { messages: vec![old(u64::MAX), old(1)], ..Forward::default() });
        upgrade_forward(&mut forward);
        let second = &forward.messages[1];
        assert!(forward.is_backlog && second.importance() == Importance::Unrepeatable);
        assert!(
            message_of("t", None, &second.properties, &[])
                .is_some_and(|it| it.tenant() == "a" && it.properties().is_empty())
        );
    }
}
