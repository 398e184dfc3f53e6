//! Translates the website of a Garage bucket. Garage reads the same document as AWS, but applies
//! some of its parts differently, and Mews follows AWS.

use mews_domain::website::is_rewrite;
use mews_s3::bucket::document::normalize_setting;

use crate::transfer::model::{
    inventory::SourceBucket, notes::Notes, setting::WEBSITE, xml::Element,
};

/// Changes the bucket's website so that visitors get Garage's answers, and reports each rule for
/// which that is impossible.
pub fn translate_website(bucket: &mut SourceBucket) {
    let Some(Ok(mut site)) = bucket.find_setting(WEBSITE).map(Element::parse_any) else { return };
    bucket.features.serves_untyped = true;
    let index = site.find("IndexDocument").and_then(|it| it.find_text("Suffix"));
    let index = index.unwrap_or_default().to_owned();
    for part in &mut site.children {
        if part.name == "ErrorDocument" {
            for key in &mut part.children {
                key.text = key.text.trim_start_matches('/').to_owned();
            }
        } else if part.name == "RoutingRules" {
            for (number, rule) in (1..).zip(&mut part.children) {
                translate_rule(rule);
                note_differences(rule, number, &index, &mut bucket.notes);
            }
        }
    }
    site.children.retain(|part| part.name != "ErrorDocument" || !part.is_blank());
    match normalize_setting(WEBSITE.name(), &site.to_xml()) {
        Ok(document) => bucket.replace_setting(WEBSITE, Some(document)),
        Err(reason) => {
            bucket.notes.report_omission(format!("website: not imported: {reason}"));
            bucket.skip_setting(WEBSITE);
        }
    }
}

/// Garage keeps the rest of a key only if the rule has a prefix and replaces it. It also ignores a
/// protocol without a host name.
fn translate_rule(rule: &mut Element) {
    let has_prefix = rule.find("Condition").is_some_and(|it| it.find("KeyPrefixEquals").is_some());
    let Some(redirect) = rule.children.iter_mut().find(|it| it.name == "Redirect") else { return };
    if redirect.find("HostName").is_none() {
        redirect.children.retain(|child| child.name != "Protocol");
    }
    match redirect.children.iter_mut().find(|child| child.name.starts_with("ReplaceKey")) {
        Some(_) if has_prefix => {}
        Some(replacement) => replacement.name = "ReplaceKeyWith".to_owned(),
        None => redirect.children.push(Element {
            name: "ReplaceKeyWith".to_owned(),
            text: String::new(),
            children: Vec::new(),
        }),
    }
}

fn note_differences(rule: &Element, number: usize, index: &str, notes: &mut Notes) {
    let read = |part, name| rule.find(part).and_then(|part| part.find_text(name));
    let last_segment = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
    let prefix_end = last_segment(read("Condition", "KeyPrefixEquals").unwrap_or_default());
    if !prefix_end.is_empty() && index.starts_with(&prefix_end) {
        notes.report_omission(format!(
            "website: in Garage, rule {number} also applies to a folder, because its prefix \
             matches the index document. In Mews, it does not"
        ));
    }
    let status = read("Redirect", "HttpRedirectCode").and_then(|code| code.parse().ok());
    let rewrites_request = status.is_some_and(|status| is_rewrite(status) && status < 400)
        && read("Condition", "HttpErrorCodeReturnedEquals").is_none();
    let keeps_rest =
        rule.find("Redirect").is_some_and(|it| it.find("ReplaceKeyPrefixWith").is_some());
    let target_end = last_segment(read("Redirect", "ReplaceKeyWith").unwrap_or_default());
    if rewrites_request && (keeps_rest || !(target_end.is_empty() || target_end.contains('.'))) {
        notes.report_omission(format!(
            "website: if rule {number} leads to a folder without its final slash, Garage redirects \
             to that folder, and Mews answers 404"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(content: &str) -> (String, Vec<String>) {
        let index = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";
        let mut bucket = SourceBucket::default();
        let document = format!("<WebsiteConfiguration>{index}{content}</WebsiteConfiguration>");
        bucket.replace_setting(WEBSITE, Some(document));
        translate_website(&mut bucket);
        (bucket.find_setting(WEBSITE).expect("a website").to_owned(), bucket.notes.omissions)
    }

    fn build_rule(condition: &str, redirect: &str) -> String {
        let rule = format!("<Condition>{condition}</Condition><Redirect>{redirect}</Redirect>");
        format!("<RoutingRules><RoutingRule>{rule}</RoutingRule></RoutingRules>")
    }

    const PREFIX: &str = "<KeyPrefixEquals>old/</KeyPrefixEquals>";
    const NEW_PREFIX: &str = "<ReplaceKeyPrefixWith>new/</ReplaceKeyPrefixWith>";

    #[test]
    fn rules_and_the_error_document_get_the_meaning_that_garage_gives_them() {
        let not_found = "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>";
        for (content, expected) in [
            ("<ErrorDocument><Key>/404.html</Key></ErrorDocument>".to_owned(), "<Key>404.html<"),
            (build_rule(PREFIX, "<HostName>chat.example</HostName>"), "<ReplaceKeyWith"),
            (build_rule(not_found, NEW_PREFIX), "<ReplaceKeyWith>new/<"),
            (build_rule(PREFIX, NEW_PREFIX), NEW_PREFIX),
        ] {
            let (document, omissions) = translate(&content);
            assert!(
                document.contains(expected) && omissions.is_empty(),
                "{document} {omissions:?}"
            );
        }
        let (document, _) =
            translate(&build_rule(PREFIX, &format!("<Protocol>https</Protocol>{NEW_PREFIX}")));
        assert!(!document.contains("Protocol"), "{document}");
    }

    #[test]
    fn rule_that_cannot_answer_as_in_garage_is_reported() {
        let rewrite = format!("{NEW_PREFIX}<HttpRedirectCode>200</HttpRedirectCode>");
        assert!(translate(&build_rule(PREFIX, &rewrite)).1[0].contains("without its final slash"));
        let index = "<KeyPrefixEquals>old/index</KeyPrefixEquals>";
        assert!(translate(&build_rule(index, NEW_PREFIX)).1[0].contains("the index document"));
    }
}
