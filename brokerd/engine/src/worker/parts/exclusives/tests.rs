use super::*;

fn fixture() -> (ExclusiveFilters, Arc<str>, Arc<str>, Arc<str>) {
    (ExclusiveFilters::default(), "\0t".into(), "ann".into(), "bob".into())
}

#[test]
fn first_client_holds_filter_until_release() {
    let (table, key, ann, bob) = fixture();
    assert_eq!(table.request(&key, &ann), Reservation::Claim);
    assert_eq!(table.request(&key, &bob), Reservation::Taken);
    assert_eq!(table.holder(&key), None, "two requests on different nodes must not refuse each other");
    assert_eq!(table.finish_claim(&key, &ann, Ok(Epoch(5))), ClaimResult::Granted);
    assert_eq!(table.request(&key, &ann), Reservation::Held);
    assert_eq!(table.request(&key, &bob), Reservation::Taken);
    assert_eq!(table.owner(&key), Some((Epoch(5), Holder::of("ann"))));
    assert_eq!(table.release(&key, &bob), None, "it is not his");
    assert_eq!(table.release(&key, &ann), Some(Epoch(5)));
    assert_eq!(table.request(&key, &bob), Reservation::Claim);
}

#[test]
fn arrived_session_has_its_filter_before_the_registrar_answers() {
    let (table, key, ann, bob) = fixture();
    table.add(&key, &ann, None);
    assert_eq!(table.begin_claim(&key, &ann), Reservation::Claim);
    for _ in 0..2 {
        assert_eq!(table.holder(&key), Some(Holder::of("ann")));
        assert_eq!(table.request(&key, &ann), Reservation::Held);
        assert_eq!(table.request(&key, &bob), Reservation::Taken);
        assert_eq!(table.finish_claim(&key, &ann, Err(Refusal::Silent)), ClaimResult::Unanswered);
    }
    assert_eq!(table.owner(&key), None);
    assert_eq!(table.finish_claim(&key, &ann, Ok(Epoch(5))), ClaimResult::Granted);
}

#[test]
fn former_node_keeps_the_filter_as_long_as_the_session() {
    let (table, key, ann, bob) = fixture();
    table.add(&key, &ann, Some(Epoch(5)));
    assert_eq!(table.supersede(&key, Epoch(5)), None);
    assert_eq!(table.supersede(&key, Epoch(6)), Some(ann.clone()));
    assert_eq!(table.owner(&key), None);
    assert_eq!(table.holder(&key), Some(Holder::of("ann")), "the move may still fail");
    table.remove_moved(&key, &ann);
    assert_eq!(table.release(&key, &ann), None);
    assert_eq!(table.request(&key, &bob), Reservation::Claim);
}

#[test]
fn filter_of_a_passing_session_stays_until_its_claim_is_answered() {
    let (table, key, ann, _) = fixture();
    table.add(&key, &ann, None);
    table.begin_claim(&key, &ann);
    table.remove_moved(&key, &ann);
    assert_eq!(table.release(&key, &ann), None);
    assert_eq!(table.finish_claim(&key, &ann, Err(Refusal::Silent)), ClaimResult::Unanswered);
    assert_eq!(table.holder(&key), Some(Holder::of("ann")));
    assert_eq!(table.finish_claim(&key, &ann, Ok(Epoch(5))), ClaimResult::Unsubscribed(None));
    assert_eq!(table.holder(&key), None);
}

#[test]
fn unwanted_or_superseded_grant_is_released() {
    let (table, key, ann, bob) = fixture();
    table.request(&key, &ann);
    assert_eq!(table.release(&key, &ann), None, "nothing to release yet");
    assert_eq!(table.request(&key, &bob), Reservation::Taken, "one request at a time");
    assert_eq!(table.finish_claim(&key, &ann, Ok(Epoch(5))), ClaimResult::Unsubscribed(Some(Epoch(5))));
    table.request(&key, &bob);
    assert_eq!(table.supersede(&key, Epoch(7)), None);
    assert_eq!(table.finish_claim(&key, &bob, Ok(Epoch(6))), ClaimResult::Unsubscribed(Some(Epoch(6))));
    table.request(&key, &bob);
    assert_eq!(table.finish_claim(&key, &bob, Err(Refusal::Silent)), ClaimResult::Unsubscribed(None));
    assert_eq!(table.page(0, 10), (Vec::new(), None));
}

#[test]
fn existing_subscription_beats_a_pending_request() {
    let (table, key, ann, bob) = fixture();
    table.request(&key, &bob);
    table.add(&key, &ann, Some(Epoch(3)));
    assert_eq!(table.finish_claim(&key, &bob, Ok(Epoch(5))), ClaimResult::Unsubscribed(Some(Epoch(5))));
    assert_eq!(table.owner(&key), Some((Epoch(3), Holder::of("ann"))));
}

#[test]
fn one_of_two_sessions_on_a_node_gets_the_grant() {
    let (table, key, ann, bob) = fixture();
    table.add(&key, &ann, Some(Epoch(3)));
    table.add(&key, &bob, Some(Epoch(4)));
    assert_eq!(table.begin_claim(&key, &bob), Reservation::Taken);
    table.supersede(&key, Epoch(5));
    assert_eq!(table.begin_claim(&key, &bob), Reservation::Claim);
    assert_eq!(table.begin_claim(&key, &ann), Reservation::Busy);
    assert_eq!(table.finish_claim(&key, &bob, Err(Refusal::Held)), ClaimResult::Lost);
    assert_eq!(table.begin_claim(&key, &ann), Reservation::Claim);
}

#[test]
fn pages_list_every_row_once() {
    let (table, _, ann, _) = fixture();
    let keys: Vec<Arc<str>> = (0..25).map(|number| format!("\0{number}").into()).collect();
    for key in &keys {
        table.add(key, &ann, Some(Epoch(1)));
    }
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(place) = next {
        let (rows, after) = table.page(place, 10);
        assert!(rows.len() <= 10);
        found.extend(rows.into_iter().map(|owned| owned.client_id));
        next = after;
    }
    assert_eq!(found, keys);
}
