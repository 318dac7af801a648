//! What the images in a Compose, Helm or Kubernetes file say about the release of EMQX.

use serde::Deserialize;

use super::releases::Releases;
use super::yaml::yaml_entry;

#[derive(Deserialize)]
struct HelmValues {
    image: HelmImage,
}

/// The values of a chart that depends on EMQX's.
#[derive(Deserialize)]
struct ParentValues {
    emqx: HelmValues,
}

#[derive(Deserialize)]
struct HelmImage {
    repository: Option<String>,
    tag: String,
}

pub(super) fn is_emqx(image: &str) -> bool {
    let name = image.rsplit('/').next().and_then(|it| it.split([':', '@']).next()).unwrap_or_default();
    matches!(name.trim_matches(['"', '\'']), "emqx" | "emqx-enterprise")
}

pub(super) fn is_official(image: &str) -> bool {
    is_emqx(image) && matches!(image.rsplit('/').nth(1), None | Some("emqx" | "library"))
}

/// EMQX's makers publish other programs too, such as `emqx/nanomq` and `emqx/emqx-exporter`.
pub(super) fn may_be_emqx(image: &str) -> bool {
    let is_of_makers = image.trim_matches(['"', '\'']).rsplit('/').nth(1) == Some("emqx");
    if is_of_makers {
        is_emqx(image) || image.contains('$') || image.contains("emqx-ee")
    } else {
        image.contains("emqx")
    }
}

/// The releases that may run. A tag such as `latest` stands for all.
pub(super) fn releases(text: &str) -> Vec<Releases> {
    let mut found = Vec::new();
    for (_, line) in files::lines(text) {
        let (key, image) = yaml_entry(line);
        if key != "image" || !is_emqx(image) {
            continue;
        }
        let name = image.rsplit('/').next().and_then(|name| name.split('@').next()).unwrap_or_default();
        let tag = name.rsplit(':').next().unwrap_or_default().trim_start_matches('-');
        found.push(Releases::of_tag(tag).unwrap_or(Releases::ALL));
        // In `${VERSION:-5.8}`, the default may apply or not.
        if name.contains('}') {
            found.push(Releases::ALL);
        }
    }
    let of_parent = serde_saphyr::from_str(text).map(|ParentValues { emqx }| emqx);
    if let Ok(HelmValues { image }) = of_parent.or_else(|_| serde_saphyr::from_str(text))
        && image.repository.as_deref().is_none_or(is_emqx)
    {
        found.extend(Releases::of_tag(&image.tag));
    }
    found
}

#[test]
fn uncertain_tags_stand_for_all_releases() {
    for (text, expected) in [
        ("image: \"registry:5000/emqx/emqx:5.8.9-elixir\"", &["5.8.9"][..]),
        ("image: emqx:5.8\nimage: emqx\nimage: redis:6", &["5.8", "5 or 6"]),
        ("image: emqx:${TAG:-5.10.4}", &["5.10.4", "5 or 6"]),
        ("image: {repository: emqx/emqx, tag: 5.10}", &["5.10"]),
        ("emqx: {image: {tag: 5.4.1}}", &["5.4.1"]),
        ("image: {repository: shop, tag: 6.2.1}", &[]),
    ] {
        assert_eq!(Vec::from_iter(releases(text).iter().map(Releases::to_string)), expected, "{text}");
    }
}
