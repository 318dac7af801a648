//! The OpenAPI description of this API. `docs/openapi.json` is written by hand, and tests compare it with the routes.

use hyper::StatusCode;

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

const DESCRIPTION: &str = include_str!("../../../../docs/openapi.json");

pub(super) async fn get(_: &Node, _: &Call) -> Result<Answer, ApiError> {
    Ok(answer::with_bytes(StatusCode::OK, "application/json", DESCRIPTION))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use brokerd_admin::grpc::{Need, Role};
    use serde_json::Value;

    use super::super::ROUTES;
    use super::*;

    fn resolve_ref<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
        let Some(reference) = value["$ref"].as_str() else { return value };
        document.pointer(reference.trim_start_matches('#')).unwrap_or_else(|| panic!("there is no {reference}"))
    }

    /// Each operation as a line, with its query parameters and roles.
    #[test]
    fn openapi_matches_routes_parameters_and_roles() {
        let document: Value = serde_json::from_str(DESCRIPTION).unwrap();
        let mut described = BTreeSet::new();
        for (path, operations) in document["paths"].as_object().unwrap() {
            let parts = path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part });
            let pattern = parts.collect::<Vec<_>>().join("/");
            for (method, operation) in operations.as_object().unwrap() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                let query = parameters.map(|it| resolve_ref(&document, it)).filter(|it| it["in"] == "query");
                let takes = BTreeSet::from_iter(query.map(|it| it["name"].as_str().unwrap()));
                let roles =
                    Vec::from_iter(operation["x-roles"].as_array().into_iter().flatten().filter_map(Value::as_str));
                assert_eq!(roles.is_empty(), operation["security"] == serde_json::json!([]), "{method} {path}");
                described.insert(format!("{} {pattern} {takes:?} {roles:?}", method.to_uppercase()));
            }
        }
        let routes = BTreeSet::from_iter(ROUTES.iter().map(|route| {
            let roles = Role::ALL
                .into_iter()
                .filter(|role| route.operation.need() != Need::Nothing && role.may(route.operation.need()));
            let (takes, roles) = (BTreeSet::from_iter(route.takes), Vec::from_iter(roles.map(Role::name)));
            format!("{} {} {takes:?} {roles:?}", route.method, route.path)
        }));
        let (missing, wrong) =
            (Vec::from_iter(routes.difference(&described)), Vec::from_iter(described.difference(&routes)));
        assert!(missing.is_empty() && wrong.is_empty(), "docs/openapi.json lacks {missing:#?} and has {wrong:#?}");
        assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));
    }

    #[test]
    fn every_reference_has_a_target() {
        let document: Value = serde_json::from_str(DESCRIPTION).unwrap();
        let mut open = vec![&document];
        while let Some(value) = open.pop() {
            assert!(!resolve_ref(&document, value).is_null() || value.is_null());
            open.extend(value.as_array().into_iter().flatten());
            open.extend(value.as_object().into_iter().flat_map(|object| object.values()));
        }
    }
}
