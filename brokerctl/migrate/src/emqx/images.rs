//! What the images in a Compose, Helm or Kubernetes file say about the release of EMQX.

use super::releases::Releases;
use super::yaml::Yaml;

pub(super) fn is_emqx(image: &str) -> bool {
    let name = image.rsplit('/').next().and_then(|it| it.split([':', '@']).next()).unwrap_or_default();
    matches!(name, "emqx" | "emqx-enterprise")
}

pub(super) fn is_official(image: &str) -> bool {
    is_emqx(image) && matches!(image.rsplit('/').nth(1), None | Some("emqx" | "library"))
}

/// EMQX's makers publish other programs too, such as `emqx/nanomq` and `emqx/emqx-exporter`.
pub(super) fn may_be_emqx(image: &str) -> bool {
    let is_of_makers = image.rsplit('/').nth(1) == Some("emqx");
    if is_of_makers {
        is_emqx(image) || image.contains('$') || image.contains("emqx-ee")
    } else {
        image.contains("emqx")
    }
}

/// The releases that may run. A tag such as `latest` stands for all.
pub(super) fn releases(image: &str) -> Vec<Releases> {
    if !is_emqx(image) {
        return Vec::new();
    }
    let name = image.rsplit('/').next().and_then(|name| name.split('@').next()).unwrap_or_default();
    let tag = name.rsplit(':').next().unwrap_or_default().trim_start_matches('-');
    // In `${VERSION:-5.8}`, the default may apply or not.
    let others = name.contains('}').then_some(Releases::ALL);
    [Releases::of_tag(tag).unwrap_or(Releases::ALL)].into_iter().chain(others).collect()
}

/// The same for a manifest, the values of EMQX's chart, or those of a chart that depends on it.
pub(super) fn releases_in(document: &Yaml) -> Vec<Releases> {
    let images = document.descendants().filter(|(key, _)| *key == "image").filter_map(|(_, image)| image.text());
    let of_chart = document.get("emqx").and_then(|values| values.get("image")).or_else(|| document.get("image"));
    let tag = of_chart.filter(|image| image.text_of("repository").is_none_or(is_emqx)).and_then(|it| it.text_of("tag"));
    images.flat_map(releases).chain(tag.and_then(Releases::of_tag)).collect()
}

#[test]
fn uncertain_tags_stand_for_all_releases() {
    for (text, expected) in [
        ("image: \"registry:5000/emqx/emqx:5.8.9-elixir\"", &["5.8.9"][..]),
        ("- image: emqx:5.8\n- image: emqx\n- image: redis:6", &["5.8", "5 or 6"]),
        ("image: emqx:${TAG:-5.10.4}", &["5.10.4", "5 or 6"]),
        ("image: {repository: emqx/emqx, tag: 5.10}", &["5.10"]),
        ("emqx: {image: {tag: 5.4.1}}", &["5.4.1"]),
        ("image: {repository: shop, tag: 6.2.1}", &[]),
    ] {
        let documents = Yaml::parse(text).unwrap_or_default();
        assert_eq!(Vec::from_iter(documents.iter().flat_map(releases_in).map(|it| it.to_string())), expected, "{text}");
    }
}
