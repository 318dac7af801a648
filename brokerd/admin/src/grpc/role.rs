//! The permissions of administrators, API keys and tokens, in every interface.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// No login. For load balancers, scrapers, the dashboard's page and the login itself.
    Nothing,
    Login,
    /// Read metrics, nodes and clients, but no payloads.
    See,
    /// Disconnect clients, control listeners, and read payloads.
    Operate,
    Publish,
    /// Change users, permissions and bans.
    Secure,
    /// Change administrators and keys.
    Govern,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Administrator,
    /// An operator who may also change users, permissions and bans.
    Security,
    /// A viewer who may also control clients.
    Operator,
    Viewer,
    Publisher,
}

impl Role {
    pub const ALL: [Self; 5] = [Self::Administrator, Self::Security, Self::Operator, Self::Viewer, Self::Publisher];

    /// EMQX's role names, plus two of our own.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Administrator => "administrator",
            Self::Security => "security",
            Self::Operator => "operator",
            Self::Viewer => "viewer",
            Self::Publisher => "publisher",
        }
    }

    /// Parses a name. `admin` is short for `administrator`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let name = if name == "admin" { "administrator" } else { name };
        Self::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Whether this role may do all that the other one may.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        let needs = [Need::See, Need::Operate, Need::Publish, Need::Secure, Need::Govern];
        needs.into_iter().all(|need| self.may(need) || !other.may(need))
    }

    #[must_use]
    pub const fn may(self, need: Need) -> bool {
        match need {
            Need::Nothing | Need::Login => true,
            Need::See => !matches!(self, Self::Publisher),
            Need::Operate => matches!(self, Self::Administrator | Self::Security | Self::Operator),
            Need::Publish => !matches!(self, Self::Viewer),
            Need::Secure => matches!(self, Self::Administrator | Self::Security),
            Need::Govern => matches!(self, Self::Administrator),
        }
    }
}
