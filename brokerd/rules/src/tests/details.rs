//! The scope of a client, and events about messages.

use std::cell::Cell;

use mqtt::{Metadata, Qos};

use super::*;

#[derive(Default)]
struct Scope {
    site: &'static str,
    reads: Cell<usize>,
}

impl ClientScope for Scope {
    fn tenant(&self) -> Option<&str> {
        self.reads.set(self.reads.get() + 1);
        (!self.site.is_empty()).then_some("acme")
    }

    fn mountpoint(&self) -> Option<&str> {
        self.tenant().map(|_| "tenants/acme/")
    }

    fn attributes(&self) -> Vec<(&str, &str)> {
        Vec::from_iter(self.tenant().map(|_| ("site", self.site)))
    }
}

/// The message `t/a` from `sensor`. `pump` is the client in `clientid`.
fn run(sql: &str, actions: Value, details: Details<'_>) -> Report {
    let message = Message::new("t/a", &[], b"x")
        .with_metadata(Metadata::of(Some(Publisher { client_id: "sensor", username: None }), ""));
    rule(sql, actions).test_with(Input::Message(&publication(&message, "pump")), details, Limits::default())
}

fn of_client(scope: &Scope) -> Details<'_> {
    Details { scope: Some(scope), ..Details::default() }
}

fn of_event(event: MessageEvent) -> Details<'static> {
    let reason = (event != MessageEvent::Acked).then_some("why");
    Details { event: Some(event), reason, qos: Some(Qos::ExactlyOnce), ..Details::default() }
}

fn republish(topic: &str) -> Value {
    json!([{"function": "republish", "args": {"topic": topic}}])
}

#[test]
fn star_has_tenant_and_mountpoint_only_if_the_client_has_them() {
    let all = |details| run("SELECT * FROM \"t/#\"", json!([]), details).rows.remove(0);
    let (plain, scoped) = (Scope::default(), Scope { site: "oslo", ..Scope::default() });
    let mut wanted = all(Details::default());
    assert_eq!((all(of_client(&plain)), wanted.as_object().unwrap().len()), (wanted.clone(), 15));
    (wanted["tenant"], wanted["mountpoint"]) = (json!("acme"), json!("tenants/acme/"));
    wanted["client_attrs"] = json!({"site": "oslo"});
    assert_eq!(all(of_client(&scoped)), wanted);
}

#[test]
fn scope_is_read_only_if_a_rule_uses_it() {
    let scope = Scope { site: "oslo", ..Scope::default() };
    let topic =
        |template| run("SELECT qos FROM \"t/#\"", republish(template), of_client(&scope)).outputs.remove(0).topic;
    assert_eq!((topic("${clientid}").unwrap(), scope.reads.get()), ("pump".into(), 0));
    assert_eq!(topic("${mountpoint}${tenant}/${client_attrs.site}").unwrap(), "tenants/acme/acme/oslo");
}

#[test]
fn attribute_adds_no_level_to_a_topic() {
    let scope = Scope { site: "oslo/admin", ..Scope::default() };
    let report = run("SELECT qos FROM \"t/#\"", republish("sites/${client_attrs.site}"), of_client(&scope));
    assert!(report.outputs.is_empty() && report.error.unwrap().contains("would add a level"));
}

#[test]
fn message_events_have_both_spellings() {
    use MessageEvent::{Acked, DeliveryDropped, Dropped};
    for (from, wanted) in [
        ("message_acked", &[Acked][..]),
        ("message/acked", &[Acked]),
        ("message_dropped", &[Dropped]),
        ("message/dropped", &[Dropped]),
        ("delivery_dropped", &[DeliveryDropped]),
        ("message/delivery_dropped", &[DeliveryDropped]),
        ("message/+", MessageEvent::ALL),
        ("#", &[]),
        ("+/+", &[]),
    ] {
        assert_eq!(rule(&format!("SELECT * FROM \"$events/{from}\""), json!([])).message_events(), wanted, "{from}");
        assert_eq!(event_name(from), if let [event] = wanted { Some(event.name()) } else { None });
    }
    assert!(event_names().all(|name| event_name(name) == Some(name)) && event_names().count() == 7);
    assert!(compile_error("SELECT * FROM \"$events/x\"", json!([])).contains("$events/message/delivery_dropped"));
    assert!(compile_error("SELECT * FROM \"$events/message_acked\"", json!(["reject"])).contains("cannot be rejected"));
}

#[test]
fn event_runs_only_the_rules_that_name_it() {
    let sources = ["#", "$events/#", "$events/message/acked", "$events/message/dropped"];
    let compile = |(from, id): (_, u8)| {
        Arc::new(
            Rule::compile(definition(&id.to_string(), &format!("SELECT * FROM '{from}'"), json!([])), &sinks())
                .unwrap(),
        )
    };
    let (set, message) =
        (RuleSet::new(sources.into_iter().zip(0..).map(compile).collect()), Message::new("t", &[], b""));
    let places = |details| {
        let (mut places, publication) = (Vec::new(), publication(&message, "pump"));
        set.run_with(Input::Message(&publication), details, "n1", Limits::default(), &mut |at, _| places.push(at));
        places
    };
    assert_eq!([places(Details::default()), places(of_event(MessageEvent::Acked))], [[0], [2]]);
    assert!(places(of_event(MessageEvent::DeliveryDropped)).is_empty());
}

#[test]
fn samples_have_the_fields_of_real_events() {
    let names = |row: &Value| row.as_object().unwrap().keys().cloned().collect::<std::collections::BTreeSet<_>>();
    let sql = "SELECT * FROM \"$events/message/+\"";
    for &event in MessageEvent::ALL {
        let fields = [("event".to_owned(), event.name().into())].into_iter().collect();
        let sample = Context { fields, ..Context::default() }.with_defaults(NOW);
        let (tested, real) = (
            rule(sql, json!([])).test(Input::Context(&sample), Limits::default()),
            run(sql, json!([]), of_event(event)),
        );
        assert_eq!(names(&tested.rows[0]), names(&real.rows[0]));
        assert_eq!((&real.rows[0]["event"], &real.rows[0]["qos"]), (&json!(event.name()), &json!(2)));
        assert_eq!(real.rows[0]["from_clientid"].as_str(), (event != MessageEvent::Dropped).then_some("sensor"));
    }
}

#[test]
fn stored_message_has_no_fields() {
    let details = Details { lacks_message: true, ..of_event(MessageEvent::DeliveryDropped) };
    let report =
        run("SELECT clientid, id, topic, payload FROM \"$events/delivery_dropped\"", republish("out"), details);
    assert_eq!(report.rows, [json!({"clientid": "pump", "id": null, "topic": null, "payload": null})]);
    assert!(report.outputs[0].payload.as_ref().unwrap().contains("pump"), "the row replaces the payload");
}

#[test]
fn events_about_one_message_have_different_random_values() {
    let sql = "SELECT uuid_v4() AS u FROM \"$events/message_acked\"";
    let rows = |salt| run(sql, json!([]), Details { salt, ..of_event(MessageEvent::Acked) }).rows;
    assert_ne!(rows(1), rows(2));
}
