//! The values of the placeholders, under the names that EMQX gives them.

use std::borrow::Cow;

use files::pem::{Facts, common_name, distinguished_name};
use rules::Filling;

use crate::auth::Credentials;
use crate::auth::scope::Scope;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::auth) struct TopicAccess<'a> {
    /// Without the prefix of a shared subscription or a delayed message.
    pub(in crate::auth) name: &'a str,
    pub(in crate::auth) is_publish: bool,
    pub(in crate::auth) qos: u8,
    pub(in crate::auth) retain: bool,
}

pub(in crate::auth) struct Placeholders<'a> {
    pub(in crate::auth) client: &'a Credentials,
    pub(in crate::auth) scope: Option<&'a Scope>,
    /// `None` for a login.
    pub(in crate::auth) topic: Option<TopicAccess<'a>>,
}

impl<'a> Placeholders<'a> {
    /// `None` if the client has no such value.
    pub(in crate::auth) fn get(&self, name: &str) -> Option<Filling<'a>> {
        let (client, connection) = (self.client, self.client.connection.as_deref());
        let text = |text: &'a str| Filling::Text(text.as_bytes().into());
        let owned = |text: String| Filling::Text(Cow::Owned(text.into_bytes()));
        let certificate = || Facts::of(connection?.certificate.as_deref()?);
        Some(match name {
            "username" => text(client.username.as_deref()?),
            "password" => Filling::Text(client.password.as_deref().unwrap_or_default().into()),
            "clientid" => text(&client.client_id),
            "peerhost" => owned(client.ip?.to_canonical().to_string()),
            "peername" => owned(std::net::SocketAddr::new(client.ip?.to_canonical(), connection?.port).to_string()),
            "peerport" => Filling::Literal(connection?.port.to_string()),
            "listener" => text(&connection?.listener),
            "tenant" if !client.tenant.is_empty() => text(&client.tenant),
            "cert_common_name" => owned(common_name(certificate()?.subject)?),
            "cert_subject" => owned(distinguished_name(certificate()?.subject)),
            "proto_name" => text(if connection.is_some_and(|it| it.is_mqtt_31) { "MQIsdp" } else { "MQTT" }),
            "zone" => text("default"),
            "topic" => text(self.topic?.name),
            "action" => text(if self.topic?.is_publish { "publish" } else { "subscribe" }),
            "access" => Filling::Literal(if self.topic?.is_publish { "2" } else { "1" }.into()),
            "qos" => Filling::Literal(self.topic?.qos.to_string()),
            "retain" => Filling::Literal(self.topic?.retain.to_string()),
            "mountpoint" => text(self.scope?.mountpoint.as_deref()?),
            _ => text(self.scope?.attributes.get(brokerd_config::attribute_name(name)?)?),
        })
    }

    pub(in crate::auth) fn bytes(&self, name: &str) -> Option<Cow<'a, [u8]>> {
        self.get(name).map(|value| match value {
            Filling::Text(text) => text,
            Filling::Literal(text) => text.into_bytes().into(),
        })
    }
}
