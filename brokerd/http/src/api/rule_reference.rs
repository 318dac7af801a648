//! The fields and functions of the rules' SQL, for the rule editor. They come from two tables of the manual, because
//! only the manual groups them and names their arguments. Tests compare the tables with what the parser accepts.

use serde_json::{Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

const MANUAL: &str = include_str!("../../../../docs/reference/rules.md");

fn table(header: &str) -> Vec<Value> {
    let rows = MANUAL.lines().skip_while(|line| *line != header).skip(2);
    let cells = rows.map_while(|row| row.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "));
    cells.map(|(group, text)| json!({ "group": without_links(group), "text": without_links(text) })).collect()
}

/// Keeps the text of each Markdown link. A node does not serve the pages that they point to.
fn without_links(markdown: &str) -> String {
    let first_link = || {
        let (start, rest) = markdown.split_once("](")?;
        let ((before, text), (_, after)) = (start.rsplit_once('[')?, rest.split_once(')')?);
        Some(format!("{before}{text}{}", without_links(after)))
    };
    first_link().unwrap_or_else(|| markdown.to_owned())
}

pub(super) async fn get(_: &Node, _: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&json!({ "fields": table("| source | fields |"), "functions": table("| kind | functions |") })))
}
