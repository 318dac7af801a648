//! The newest row of the table in `docs/upgrade.md` describes this build. So a new peer protocol or archive format needs
//! a new row, and with it a new version.

#[test]
fn upgrade_page_knows_this_version() {
    let page = include_str!("../../../docs/upgrade.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| version | peer protocol |")).skip(2);
    let newest: Vec<&str> = rows.take(1).flat_map(|row| row.split('|')).skip(1).take(3).map(str::trim).collect();
    let (protocol, archive) = (brokerd_cluster::versions::PROTOCOL, store::archive::VERSION);
    assert_eq!(newest, [brokerd_node::broker::VERSION, &protocol.to_string(), &archive.to_string()]);
}
