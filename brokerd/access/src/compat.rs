//! Paths and names of released versions. New code uses the items as they are declared.

pub use crate::auth as access;

pub(crate) mod in_auth {
    pub use crate::auth::{
        Authenticated as Proven, AuthzExplanation as Explained, AuthzQuery as Question, CacheView as Known,
        DecidingRule as Deciding, DecisionCache as Decisions, FailingSource as Silent, LoginStatus as Standing,
        NewPolicy as NewRules, Policy as Rules, QueryResults as Answers, scram_verifier as scram_check,
        verify_password_hash as fits_hash,
    };
}

pub(crate) mod in_identities {
    pub use crate::identities::{
        BackupRow as Kept, MAX_NAME_LEN as LONGEST, NewCredential as New, NodeResult as Heard, NodeResults as Told,
        disabled_response as off, expiry_of as end, full_name as known_as, is_restricted as is_bound,
        is_valid_at as stands, mark_restricted as bound, match_secret as opened_by, plain_name as plain,
        row_exists as is_there, secret_id as id_of,
    };
}

pub(crate) mod in_identities_admins {
    pub use crate::identities::admins::is_valid_name as is_name;
}

pub(crate) mod in_identities_orders {
    pub use crate::identities::orders::{
        MAX_CREDENTIALS as CREDENTIALS, MAX_PASSWORDS as PASSWORDS, NewCredential as New, record_first_use as adopt,
    };
}

pub(crate) mod in_identities_tokens {
    pub use crate::identities::tokens::revoke_before as void;
}
