//! Compares the subscriptions with a plain list.

use proptest::prelude::*;

use crate::packet::SubscriptionOptions;
use crate::session::Granted;
use crate::session::subscription_table::SubscriptionTable;

fn granted(serial: u32) -> Granted {
    Granted {
        filter: format!("f/{serial}").into(),
        options: SubscriptionOptions::default(),
        id: 0,
        serial,
        is_suspended: false,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn table_matches_plain_list(
        first in any::<u32>(),
        turns in prop::collection::vec((0..1_500_usize, any::<prop::sample::Index>(), 1..8_usize), 1..8),
    ) {
        let (mut standing, mut plain, mut next) = (SubscriptionTable::Linear(Vec::new()), Vec::new(), first);
        for (length, pick, stride) in turns {
            while plain.len() < length {
                standing.push(granted(next));
                plain.push(next);
                next = next.wrapping_add(1);
            }
            while plain.len() > length {
                let gone = plain.remove(pick.index(plain.len()) / stride);
                prop_assert_eq!(standing.remove(gone), Some(granted(gone)));
                prop_assert_eq!((standing.get(gone), standing.find(&format!("f/{gone}"))), (None, None));
            }
            prop_assert_eq!(standing.len(), plain.len());
            prop_assert!(standing.iter().map(|one| one.serial).eq(plain.iter().copied()));
            for serial in &plain {
                prop_assert_eq!(standing.get(*serial), Some(&granted(*serial)));
                prop_assert_eq!(standing.find(&format!("f/{serial}")), Some(*serial));
            }
            prop_assert!(standing.capacity() <= 4 * plain.len() + 512, "room for {} of {}", standing.capacity(), plain.len());
        }
    }
}
