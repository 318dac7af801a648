//! Prints the result of a rule for one message. Values are never wrapped or cut, because their exact form matters.

use std::io::Write;

use rules::{Report, ShownOutput};

use crate::failure::Failure;
use crate::text::escaped;
use files::words::printable;

const LABEL_WIDTH: usize = 11;

/// Prints each line of the text beside the label.
pub(super) fn print_field(out: &mut dyn Write, label: &str, text: &str) -> Result<(), Failure> {
    for (number, line) in text.split('\n').enumerate() {
        writeln!(out, "{:LABEL_WIDTH$} {}", if number == 0 { label } else { "" }, printable(line))?;
    }
    Ok(())
}

pub(super) fn print(out: &mut dyn Write, report: &Report) -> Result<(), Failure> {
    report.rows.iter().try_for_each(|row| print_field(out, "row", &escaped(&row.to_string())))?;
    report.reasons.iter().try_for_each(|reason| print_field(out, "no row", reason))?;
    match &report.error {
        Some(error) => print_field(out, "error", error)?,
        None if report.rows.is_empty() && report.reasons.is_empty() => {
            print_field(out, "no row", "nothing was selected")?
        }
        None => {}
    }
    report.outputs.iter().try_for_each(|shown| print_rule_output(out, shown))?;
    if report.rejected {
        print_field(out, "rejected", "the message is refused, and reaches no subscriber")
    } else {
        Ok(())
    }
}

fn print_rule_output(out: &mut dyn Write, shown: &ShownOutput) -> Result<(), Failure> {
    print_field(out, "output", &shown.action)?;
    let properties = shown.user_properties.iter().map(|(name, value)| ("  property", Some(format!("{name}: {value}"))));
    let head = [
        ("  topic", shown.topic.clone()),
        ("  qos", shown.qos.map(|qos| qos.to_string())),
        ("  retain", shown.retain.map(|retain| retain.to_string())),
        ("  path", shown.path.clone()),
        ("  key", shown.key.clone()),
    ];
    let body = [("  payload", shown.payload.clone()), ("  base64", shown.payload_base64.clone())];
    let mut all = head.into_iter().chain(properties).chain(body);
    all.try_for_each(|(label, text)| text.map_or(Ok(()), |text| print_field(out, label, &text)))
}
