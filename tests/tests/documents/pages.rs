//! Runs the commands of pages that people follow literally: to set up a cluster, and to recover after losing
//! everything. `tests/readme/run` runs the commands of all pages each night.

use std::path::Path;
use std::process::Command;

use tests::binaries;

/// Uses a network of its own, because the pages have fixed ports.
fn run_page(page: &str) {
    let isolated = ["--map-root-user", "--net", "--"];
    if !Command::new("unshare").args(isolated).arg("true").status().is_ok_and(|status| status.success()) {
        println!("SKIPPED: no network namespaces here");
        return;
    }
    let script = format!("ip link set lo up && exec tests/readme/run --quick {page}");
    let mut command = Command::new("unshare");
    command.args(isolated).args(["sh", "-c", &script]).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    let output = command.env("CARGO_TARGET_DIR", binaries::directory().parent().unwrap()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    print!("{said}"); // it may say that it has skipped the page
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn backup_page_restores_a_lost_cluster() {
    run_page("docs/backup.md");
}

#[test]
fn production_page_sets_a_cluster_up() {
    run_page("docs/production.md");
}

#[test]
fn tenants_page_separates_two_customers() {
    run_page("docs/tenants.md");
}

#[test]
fn configuration_page_stores_and_undoes_changes() {
    run_page("docs/configuration.md");
}

#[test]
fn single_node_grows_to_three() {
    run_page("docs/one-to-three.md");
}

#[test]
fn pool_of_workers_shares_jobs() {
    run_page("docs/worker-pool.md");
}

#[test]
fn customer_is_added_and_removed() {
    run_page("docs/customers.md");
}

#[test]
fn disconnect_is_explained() {
    run_page("docs/disconnects.md");
}
