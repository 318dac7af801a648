//! Finds out, from the fixed text of a template, what surrounds each placeholder.

use super::{OutputKind, Template};
use crate::scanner::ParseResult;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EscapeContext {
    Text,
    /// Text without a line break.
    Line,
    Url,
    Topic,
    /// A JSON value.
    Json,
    /// A whole JSON string. The template has lost its quotes, because a missing value is null.
    JsonString,
    InJsonString,
    /// In line protocol.
    Measurement,
    /// The name or value of a tag, or the name of a field.
    Tag,
    Field,
    InFieldString,
    /// A timestamp, or a part of a field's value, as in `${count}i`.
    Number,
}

pub(super) fn assign_contexts(template: &mut Template, purpose: OutputKind) -> ParseResult<()> {
    let filled = template.example();
    let may_be_json =
        matches!(purpose, OutputKind::Body | OutputKind::Line) && filled.trim().starts_with(['{', '[', '"']);
    let is_meant = filled.trim().strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('"'));
    match serde_json::from_str::<serde::de::IgnoredAny>(&filled) {
        Ok(_) if may_be_json => return set_json_contexts(template, purpose),
        Err(error) if may_be_json && is_meant => {
            return Err(format!("begins like JSON, but is none with 1 for each placeholder: {error}. Correct it"));
        }
        _ => {}
    }
    template.is_json = template.is_single_placeholder() && template.parts[0].path.is_empty();
    let place = match purpose {
        OutputKind::Line if filled.lines().all(is_line_protocol) => {
            set_line_protocol_contexts(template);
            return Ok(());
        }
        OutputKind::Body => EscapeContext::Text,
        OutputKind::Line => EscapeContext::Line,
        OutputKind::Url => EscapeContext::Url,
        OutputKind::Topic => EscapeContext::Topic,
    };
    template.parts.iter_mut().for_each(|part| part.context = place);
    Ok(())
}

fn set_json_contexts(template: &mut Template, purpose: OutputKind) -> ParseResult<()> {
    template.is_json = true;
    let (mut is_quoted, mut has_opened) = (false, false);
    for at in 0..template.parts.len() {
        let mut chars = template.parts[at].before.chars();
        while let Some(c) = chars.next() {
            if c == '\\' && chars.next().is_none_or(|escaped| escaped == 'u' && chars.as_str().len() < 4) {
                return Err(format!(
                    "`{}` is inside an escape sequence: remove the backslash",
                    template.parts[at].source
                ));
            }
            is_quoted ^= c == '"';
            has_opened = c == '"' && is_quoted;
        }
        let (earlier, later) = template.parts.split_at_mut(at + 1);
        let (part, after) = (&mut earlier[at], later.first_mut().map_or(&mut template.end, |next| &mut next.before));
        let is_value = after.strip_prefix('"').is_some_and(|rest| !rest.trim_start().starts_with(':'));
        part.context = if is_quoted { EscapeContext::InJsonString } else { EscapeContext::Json };
        if std::mem::take(&mut has_opened) && is_value {
            part.before.pop();
            after.remove(0);
            (part.context, is_quoted) = (EscapeContext::JsonString, false);
        }
    }
    if purpose == OutputKind::Line {
        for text in template.parts.iter_mut().map(|part| &mut part.before).chain([&mut template.end]) {
            *text = text.replace(['\r', '\n'], " ");
        }
    }
    Ok(())
}

/// The section after some fixed text of line protocol: `measurement,tag=value field=value,field="text" timestamp`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LineProtocolSection {
    Measurement,
    Tags,
    FieldName,
    FieldValue,
    FieldString,
    Timestamp,
}

fn section_after(mut section: LineProtocolSection, text: &str) -> LineProtocolSection {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        section = match (section, c) {
            (_, '\\') => chars.next().map_or(section, |_| section),
            (LineProtocolSection::FieldString, '"') | (LineProtocolSection::FieldName, '=') => {
                LineProtocolSection::FieldValue
            }
            (LineProtocolSection::FieldString, _) => section,
            (_, '\n') => LineProtocolSection::Measurement,
            (LineProtocolSection::Measurement, ',') => LineProtocolSection::Tags,
            (LineProtocolSection::Measurement | LineProtocolSection::Tags, ' ')
            | (LineProtocolSection::FieldValue, ',') => LineProtocolSection::FieldName,
            (LineProtocolSection::FieldValue, '"') => LineProtocolSection::FieldString,
            (LineProtocolSection::FieldValue, ' ') => LineProtocolSection::Timestamp,
            _ => section,
        };
    }
    section
}

fn is_line_protocol(line: &str) -> bool {
    matches!(
        section_after(LineProtocolSection::Measurement, line),
        LineProtocolSection::FieldValue | LineProtocolSection::Timestamp
    )
}

fn set_line_protocol_contexts(template: &mut Template) {
    let mut section = LineProtocolSection::Measurement;
    for at in 0..template.parts.len() {
        let (before, next) = (&template.parts[at].before, template.parts.get(at + 1));
        let after = next.map_or(&template.end, |next| &next.before);
        let is_whole =
            before.ends_with('=') && (after.starts_with([',', ' ', '\r', '\n']) || after.is_empty() && next.is_none());
        section = section_after(section, before);
        template.parts[at].context = match section {
            LineProtocolSection::Measurement => EscapeContext::Measurement,
            LineProtocolSection::Tags | LineProtocolSection::FieldName => EscapeContext::Tag,
            LineProtocolSection::FieldValue if is_whole => EscapeContext::Field,
            LineProtocolSection::FieldString => EscapeContext::InFieldString,
            LineProtocolSection::FieldValue | LineProtocolSection::Timestamp => EscapeContext::Number,
        };
    }
}
