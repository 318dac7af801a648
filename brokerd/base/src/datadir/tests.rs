#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::os::unix::fs::PermissionsExt;

use super::*;

fn parent() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

#[test]
fn missing_directory_is_created_private() {
    let parent = parent();
    let path = parent.path().join("state/brokerd/b1");
    let _dir = DataDir::open(&path).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn permissive_store_mode_is_restricted() {
    let parent = parent();
    let store = parent.path().join("store");
    std::fs::create_dir(&store).unwrap();
    for (mode, wanted) in [(0o755, 0o700), (0o777, 0o700), (0o770, 0o700), (0o750, 0o750), (0o700, 0o700)] {
        std::fs::set_permissions(&store, Permissions::from_mode(mode)).unwrap();
        DataDir::open(parent.path()).unwrap();
        assert_eq!(std::fs::metadata(&store).unwrap().mode() & 0o777, wanted, "{mode:o}");
    }
}

#[test]
fn data_dir_opens_only_once() {
    let parent = parent();
    let first = DataDir::open(parent.path()).unwrap();
    let told = DataDir::open(parent.path()).unwrap_err().to_string();
    let wanted = format!(
        "node.data_dir = {}: in use by another brokerd (process {}): stop it, or give each node its own directory, \
         as in --set node.data_dir=DIRECTORY",
        parent.path().display(),
        std::process::id()
    );
    assert_eq!(told, wanted);
    drop(first);
    DataDir::open(parent.path()).unwrap();
}

#[test]
fn unusable_path_error_names_the_key() {
    let parent = parent();
    let file = parent.path().join("file");
    std::fs::write(&file, "").unwrap();
    let told = DataDir::open(&file.join("data")).unwrap_err().to_string();
    assert!(told.starts_with(&format!("node.data_dir = {}/data: cannot make", file.display())), "{told}");
    assert!(told.ends_with("can write to, as in --set node.data_dir=DIRECTORY"), "{told}");
}

#[test]
fn generations_rise_over_restarts_also_when_the_clock_goes_back() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.next_generation(1_000).unwrap(), 1_000);
    assert_eq!(dir.next_generation(1_000).unwrap(), 1_001);
    drop(dir);
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.next_generation(5).unwrap(), 1_002, "the clock went back");
    assert_eq!(dir.next_generation(2_000).unwrap(), 2_000);
}

#[test]
fn the_high_water_survives_and_never_falls() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.high_water(), 0);
    dir.save_high_water(9).unwrap();
    dir.save_high_water(7).unwrap();
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().high_water(), 9);
}

#[test]
fn high_water_correction_only_lowers() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    dir.save_high_water(9).unwrap();
    dir.correct_high_water(5).unwrap();
    dir.correct_high_water(7).unwrap();
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().high_water(), 5);
}

#[test]
fn deletion_horizon_survives_restart() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.retained(), None);
    dir.save_retained(5, 0).unwrap();
    dir.save_retained(3, 9).unwrap();
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().retained(), Some((3, 9)));
}

#[test]
fn seeds_are_remembered_once_each_and_forgotten_on_demand() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    for seed in ["a:1", "b.example.org:2", "[::1]:3", "a:1"] {
        dir.remember_seed(seed).unwrap();
    }
    drop(dir);
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.seeds(), ["b.example.org:2", "[::1]:3", "a:1"]);
    dir.forget_cluster().unwrap();
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().seeds(), [""; 0]);
}

#[test]
fn oldest_seed_is_evicted_at_limit() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    let longest = |n: usize| format!("{n:0>253}:65535");
    for n in 0..=MAX_SEEDS {
        dir.remember_seed(&longest(n)).unwrap();
    }
    drop(dir);
    let seeds = DataDir::open(parent.path()).unwrap().seeds();
    assert_eq!((seeds.len(), seeds[0].clone()), (MAX_SEEDS, longest(1)));
}

#[test]
fn last_peers_are_remembered() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    let many: Vec<String> = (1..=MAX_SEEDS + 1).map(|n| format!("a:{n}")).collect();
    dir.remember_peers(&many).unwrap();
    assert_eq!(dir.peers(), many[..MAX_SEEDS]);
    dir.remember_peers(&["[::1]:3".into(), "no address".into(), "b:2".into()]).unwrap();
    drop(dir);
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.peers(), ["[::1]:3", "b:2"]);
    dir.forget_cluster().unwrap();
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().peers(), [""; 0]);
}

#[test]
fn members_are_remembered_until_a_leave() {
    let parent = parent();
    let reopened = || DataDir::open(parent.path()).unwrap();
    assert_eq!(reopened().members(), []);
    let longest =
        |n| (format!("{n:064}"), "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535".parse().unwrap());
    let members: Vec<_> = (0..128).map(longest).collect();
    reopened().remember_members(&members).unwrap();
    assert_eq!(reopened().members(), members);
    reopened().forget_cluster().unwrap();
    assert_eq!(reopened().members(), []);
}

#[test]
fn invalid_seed_is_refused_and_not_saved() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    for wrong in ["", "a", ":1", "a:", "a:0", "a:65536", "a b:1", "a\n:1", &format!("{}:1", "x".repeat(300))] {
        assert!(matches!(dir.remember_seed(wrong), Err(Error::BadSeed(_))), "{wrong:?}");
    }
    assert_eq!(dir.seeds(), [""; 0]);
}

#[test]
fn corrupt_files_are_set_aside_at_startup() {
    let parent = parent();
    let too_large = "a:1\n".repeat(100_000);
    for (name, text) in [
        ("generation", &b"12"[..]),
        ("generation", b""),
        ("generation", b"18446744073709551615\n"),
        ("hlc", b"x\n"),
        ("seeds", b"a:1\nb:"),
        ("seeds", b"\xff\xfe\n"),
        ("seeds", too_large.as_bytes()),
        ("peers", b"a:1\nb:"),
        ("members", b"n1 127.0.0.1:1\nn2"),
    ] {
        std::fs::write(parent.path().join(name), text).unwrap();
        let dir = DataDir::open(parent.path()).unwrap();
        assert_eq!((dir.high_water(), dir.seeds(), dir.peers()), (0, vec![], vec![]), "{name}");
        let aside = std::fs::read(parent.path().join(format!("{name}.corrupt"))).expect("set aside");
        assert_eq!(aside, text, "{name}");
        assert!(!parent.path().join(name).exists(), "{name}");
        assert_eq!(dir.next_generation(3).unwrap(), 3);
        dir.remember_seed("a:1").unwrap();
        dir.forget_cluster().unwrap();
        std::fs::remove_file(parent.path().join("generation")).unwrap();
    }
}

#[test]
fn a_write_that_fails_changes_nothing() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    dir.remember_seed("a:1").unwrap();
    // A directory in place of the temporary file makes the write fail, as a full disk would.
    std::fs::create_dir(parent.path().join("seeds.new")).unwrap();
    let told = dir.remember_seed("b:2").unwrap_err().to_string();
    assert!(told.contains("cannot write") && told.contains("/seeds"), "{told}");
    assert_eq!(dir.seeds(), ["a:1"]);
}

#[test]
fn calendar_is_saved_each_minute() {
    let parent = parent();
    let dir = DataDir::open(parent.path()).unwrap();
    assert_eq!(dir.calendar(), None, "as in a directory of before there was one");
    for (now, wall, kept) in [
        (1_000, 9_000, (1_000, 9_000)),
        (6_000, 14_010, (1_000, 9_000)),
        (11_000, 19_000 + 3_600_000, (11_000, 3_619_000)),
        (60_000, 3_668_000, (11_000, 3_619_000)),
        (71_000, 3_679_000, (71_000, 3_679_000)),
    ] {
        dir.save_calendar(now, wall).unwrap();
        assert_eq!(dir.calendar(), Some(kept), "at {now}");
    }
    drop(dir);
    assert_eq!(DataDir::open(parent.path()).unwrap().calendar(), Some((71_000, 3_679_000)));
}

#[test]
fn saving_the_view_needs_no_new_file_or_block() {
    let parent = parent();
    let data = DataDir::open(parent.path()).unwrap();
    let files = || {
        let of = |name| std::fs::metadata(parent.path().join(name)).map(|file| (file.ino(), file.len())).unwrap();
        std::collections::BTreeSet::from([of("view"), of("view.spare")])
    };
    data.save_view("first").unwrap();
    let before = files();
    for text in ["a longer view ".repeat(300).trim_end(), "short", "third"] {
        data.save_view(text).unwrap();
        assert_eq!(data.view().unwrap().as_deref(), Some(text));
        assert_eq!(files(), before);
    }
    let large = "x".repeat(3 * VIEW_SIZE_STEP);
    data.save_view(&large).unwrap();
    assert_eq!(data.view().unwrap(), Some(large));
}
