//! Keys that have a new name still work under the old one.

use crate::{FileText, Machine, Sources, load, settings};

fn sources(file: &str, set: &[&str]) -> Sources {
    Sources {
        file: Some(FileText { path: "brokerd.toml".into(), text: file.into() }),
        set: set.iter().map(ToString::to_string).collect(),
        machine: Machine { host_name: "b1".into(), root: true },
        ..Sources::default()
    }
}

#[test]
fn old_and_new_name_give_the_same_configuration() {
    for ((old, new), value) in proto::renamed::KEYS.into_iter().zip(["1MiB", "5m", "/etc/logins", "1"]) {
        let loaded = |key| format!("{:?}", load(&sources("", &[&format!("{key}={value}")])).unwrap());
        assert_eq!(loaded(old), loaded(new));
        assert_ne!(loaded(old), format!("{:?}", load(&sources("", &[])).unwrap()), "{old} has no effect");
    }
}

#[test]
fn later_source_wins_with_either_name() {
    for (first, later) in [("away_time", "offline_time"), ("offline_time", "away_time")] {
        let file = format!("cluster.{first} = '1m'");
        let mut with_variable = sources(&file, &[]);
        with_variable.environment.push((format!("BROKERD_CLUSTER__{}", later.to_uppercase()).into(), "2m".into()));
        for sources in [sources(&file, &[&format!("cluster.{later}=2m")]), with_variable] {
            assert_eq!(load(&sources).unwrap().cluster.away_time.as_secs(), 120);
            let rows = settings(&sources);
            let value = |key: &str| rows.iter().find(|row| row.key == key).unwrap().value.clone();
            assert_eq!(value("cluster.away_time"), value("cluster.offline_time"));
        }
    }
}

#[test]
fn both_names_in_one_file_are_refused() {
    let problems = load(&sources("[persistence]\ncopies = 1\nreplicas = 0\n", &[])).unwrap_err();
    assert!(problems[0].to_string().contains("old name of `persistence.replicas`"), "{problems:?}");
}
