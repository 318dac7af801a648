//! Checks that links between documentation pages point to existing files and headings.

fn anchor(heading: &str) -> String {
    let kept =
        heading.trim().to_lowercase().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>();
    kept.replace(' ', "-")
}

fn headings(text: &str) -> impl Iterator<Item = String> {
    let outside_blocks = text.split("\n```").step_by(2);
    outside_blocks
        .flat_map(str::lines)
        .filter(|line| line.starts_with('#'))
        .map(|line| anchor(line.trim_start_matches('#')))
}

#[test]
fn doc_links_resolve() {
    let root = crate::root();
    let mut files = vec![root.join("README.md")];
    files.extend(crate::files(&root.join("docs"), "md"));
    let (mut count, mut broken) = (0, vec![]);
    for file in &files {
        let text = std::fs::read_to_string(file).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link) {
            if link.contains("://") || link.contains(char::is_whitespace) {
                continue;
            }
            count += 1;
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.parent().unwrap().join(path) };
            let is_there = target.exists()
                && (heading.is_empty() || headings(&std::fs::read_to_string(&target).unwrap()).any(|it| it == heading));
            broken.extend((!is_there).then(|| format!("{}: {link}", file.strip_prefix(root).unwrap().display())));
        }
    }
    assert!(count > 50 && broken.is_empty(), "{count} links, of which these lead nowhere: {broken:#?}");
}
