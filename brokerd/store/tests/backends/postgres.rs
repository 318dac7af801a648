use store::contract::run_side_by_side;
use store::contract::servers::{Kind, Server};

use crate::sql;

#[test]
fn postgres_keeps_the_contract() {
    let server = Server::start(Kind::Postgres);
    run_side_by_side(|| sql::place(&server));
}

#[test]
fn postgres_killed_under_load_loses_nothing() {
    sql::kill_under_load(&Server::start(Kind::Postgres));
}

#[test]
fn postgres_tables_are_created_concurrently() {
    sql::open_concurrently(&Server::start(Kind::Postgres));
}

#[test]
fn postgres_certificate_is_verified() {
    sql::assert_certificate_is_verified(Kind::Postgres);
}
