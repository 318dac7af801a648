//! EMQX's parameters for filtering clients. Nodes check some conditions themselves, and all are checked again here.

use proto::admin::Client;

use crate::answer::ApiError;
use crate::api::time::{self, MillisRange};
use crate::call::{Call, excerpt};

pub(in crate::api) const FILTERS: &[&str] = &[
    "page",
    "limit",
    "_page",
    "_limit",
    "fields",
    "node",
    "clientid",
    "username",
    "like_clientid",
    "like_username",
    "ip_address",
    "tenant",
    "conn_state",
    "clean_start",
    "proto_ver",
    "gte_created_at",
    "lte_created_at",
    "gte_connected_at",
    "lte_connected_at",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Filter {
    ids: Vec<String>,
    users: Vec<String>,
    like_id: Option<String>,
    like_user: Option<String>,
    address: Option<String>,
    /// Only the nodes can check it.
    tenant: Option<String>,
    connected: Option<bool>,
    clean_start: Option<bool>,
    version: Option<u32>,
    created: MillisRange,
    connected_at: MillisRange,
}

impl Filter {
    pub(super) fn parse(call: &Call) -> Result<Self, ApiError> {
        let all = |key| call.params(key).filter(|value| !value.is_empty()).map(str::to_owned).collect();
        let text = |key| call.param(key).map(|value| value.map(str::to_owned));
        let at = |key| time::parse_time_param(call, key);
        let address = call.parse_param::<std::net::IpAddr>("ip_address", "an IP address")?;
        Ok(Self {
            ids: all("clientid"),
            users: all("username"),
            like_id: text("like_clientid")?,
            like_user: text("like_username")?,
            address: address.map(|address| address.to_canonical().to_string()),
            tenant: match text("tenant")? {
                Some(name) if !brokerd_config::is_tenant_name(&name) => {
                    return Err(ApiError::bad_param(format!("`tenant`: no tenant can be called `{}`", excerpt(&name))));
                }
                name => name,
            },
            connected: match call.param("conn_state")? {
                None => None,
                Some("connected") => Some(true),
                Some("disconnected") => Some(false),
                Some(other) => {
                    let why = format!("`conn_state` must be connected or disconnected, not `{}`", excerpt(other));
                    return Err(ApiError::bad_param(why));
                }
            },
            clean_start: call.flag("clean_start")?,
            version: call.parse_param("proto_ver", "3, 4 or 5")?,
            created: MillisRange(at("gte_created_at")?, at("lte_created_at")?),
            connected_at: MillisRange(at("gte_connected_at")?, at("lte_connected_at")?),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The client id, if the filter names exactly one. Nodes then skip all other clients.
    pub(super) fn single_id(&self) -> Option<String> {
        if let [id] = self.ids.as_slice() { Some(id.clone()) } else { None }
    }

    /// Conditions for the nodes. Each may match too many clients, but never too few.
    pub(super) fn node_conditions(&self) -> Vec<String> {
        let mut all = Vec::new();
        if let Some(like) = self.like_id.as_deref().and_then(quotable) {
            all.push(format!("clientid='*{like}*'"));
        }
        if let Some(like) = self.like_user.as_deref().and_then(quotable) {
            all.push(format!("username='*{like}*'"));
        }
        if let [user] = self.users.as_slice()
            && let Some(user) = quotable(user)
        {
            all.push(format!("username='{user}'"));
        }
        all.extend(self.tenant.as_ref().map(|tenant| format!("tenant='{tenant}'")));
        all.extend(self.connected.map(|connected| format!("connected={connected}")));
        all.extend(self.clean_start.map(|clean| format!("clean_start={clean}")));
        all.extend(self.version.map(|version| format!("proto_ver={version}")));
        all
    }

    pub(super) fn matches(&self, client: &Client, address: &str) -> bool {
        let is_one_of =
            |all: &[String], value: Option<&str>| all.is_empty() || all.iter().any(|it| Some(it.as_str()) == value);
        let is_like = |like: &Option<String>, value: Option<&str>| {
            like.as_ref().is_none_or(|like| value.is_some_and(|value| value.contains(like.as_str())))
        };
        let user = client.username.as_deref();
        is_one_of(&self.ids, Some(&client.client_id))
            && is_one_of(&self.users, user)
            && is_like(&self.like_id, Some(&client.client_id))
            && is_like(&self.like_user, user)
            && self.address.as_ref().is_none_or(|wanted| wanted == address)
            && self.connected.is_none_or(|connected| connected == client.connected)
            && self.clean_start.is_none_or(|clean| clean == client.clean_start)
            && self.version.is_none_or(|version| version == client.proto_ver)
            && is_within(self.created, client.created_at)
            && is_within(self.connected_at, client.connected_at)
    }
}

/// An unknown time, which is 0, matches no limit.
fn is_within(range: MillisRange, at: u64) -> bool {
    if at == 0 { range == MillisRange::default() } else { range.contains(at) }
}

/// The text, if it can be quoted in a condition. Other texts are checked only here.
fn quotable(text: &str) -> Option<&str> {
    (!text.contains(['\'', '*'])).then_some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use bytes::Bytes;
    use hyper::HeaderMap;
    use proto::lists::{self, CLIENTS};

    use super::*;
    use crate::call::parse_query;

    fn filter(text: &str) -> Result<Filter, ApiError> {
        Filter::parse(&Call {
            parts: Vec::new(),
            query: parse_query(Some(text)).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            caller: None,
            from: [127, 0, 0, 1].into(),
        })
    }

    fn client(client_id: &str, username: Option<&str>, connected: bool) -> Client {
        let (client_id, username) = (client_id.to_owned(), username.map(str::to_owned));
        Client { client_id, username, connected, proto_ver: 5, created_at: 500, ..Client::default() }
    }

    /// Which of four clients a query selects. The conditions for the nodes must match them too.
    fn selected(text: &str) -> Vec<&'static str> {
        let filter = filter(text).unwrap();
        let at_nodes = lists::Filter::parse(&CLIENTS, &filter.node_conditions()).unwrap();
        let clients = [
            ("a", None, true),
            ("a'*b", Some("ann"), false),
            ("pump-1", Some("o'x"), true),
            ("pump-2", Some("ann"), true),
        ];
        let wanted = clients.into_iter().filter(|(id, user, connected)| {
            let client = client(id, *user, *connected);
            let is_wanted = filter.matches(&client, "10.0.0.1");
            assert!(!is_wanted || at_nodes.matches(&client, "n1"), "{text}: a node would leave {id} out");
            is_wanted
        });
        wanted.map(|(id, ..)| id).collect()
    }

    #[test]
    fn filters_select_matching_clients() {
        assert_eq!(selected("like_clientid=pump"), ["pump-1", "pump-2"]);
        assert_eq!(selected("like_clientid='*"), ["a'*b"]);
        assert_eq!(selected("clientid=a&clientid=pump-1"), ["a", "pump-1"]);
        assert_eq!(selected("username=ann"), ["a'*b", "pump-2"]);
        assert_eq!(selected("username=o'x"), ["pump-1"]);
        assert_eq!(selected("username=ann&conn_state=disconnected"), ["a'*b"]);
        assert_eq!(selected("like_username=x&ip_address=::ffff:10.0.0.1"), ["pump-1"]);
        assert_eq!(selected("ip_address=10.0.0.2"), [""; 0]);
        assert_eq!(selected("proto_ver=4"), [""; 0]);
        assert_eq!(selected("gte_created_at=500&lte_created_at=500").len(), 4);
        assert_eq!(selected("gte_created_at=501"), [""; 0]);
        assert_eq!(selected("lte_connected_at=501"), [""; 0], "their time is unknown");
        for same in ["1970-01-01T00:00:00.500Z", "1970-01-01T00:00:00.5+00:00", "1970-01-01T01:00:00.500%2B01:00"] {
            assert_eq!(selected(&format!("gte_created_at={same}&lte_created_at={same}")).len(), 4, "{same}");
        }
    }

    #[test]
    fn invalid_filter_is_refused() {
        for wrong in ["conn_state=idle", "proto_ver=five", "clean_start=1", "ip_address=here", "gte_created_at=today"] {
            assert_eq!(filter(wrong).unwrap_err().code, "INVALID_PARAMETER", "{wrong}");
        }
    }
}
