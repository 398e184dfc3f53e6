//! The formats of ACME Renewal Information (ARI, RFC 9773).

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mews_core::{acme::RenewalInfo, date};
use serde_json::Value;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use yasna::{Tag, models::TaggedDerValue, tags::TAG_INTEGER};

/// The object identifier 2.5.29.35, in DER.
const AUTHORITY_KEY_IDENTIFIER: [u8; 3] = [85, 29, 35];

/// The elements in the contents of a DER sequence.
fn split_elements(contents: &[u8]) -> Option<Vec<TaggedDerValue>> {
    let sequence = yasna::construct_der(|writer| {
        writer.write_sequence(|elements| elements.next().write_der(contents));
    });
    let elements = yasna::parse_der(&sequence, |reader| {
        reader.collect_sequence_of(|element| element.read_tagged_der())
    });
    elements.ok()
}

/// The elements of the sequence that these bytes encode.
fn parse_sequence(der: &[u8]) -> Option<Vec<TaggedDerValue>> {
    split_elements(split_elements(der)?.first()?.value())
}

/// The name by which the authority knows the first certificate of a chain: its key's ID, and the
/// serial number.
pub fn find_certificate_id(chain: &str) -> Option<String> {
    let certificate = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let fields = split_elements(parse_sequence(&certificate)?.first()?.value())?;
    let serial = fields.iter().find(|field| field.tag() == TAG_INTEGER)?;
    let extensions = fields.iter().find(|field| field.tag() == Tag::context(3))?;
    let extensions = parse_sequence(extensions.value())?;
    let mut extensions =
        extensions.iter().filter_map(|extension| split_elements(extension.value()));
    let extension = extensions
        .find(|parts| parts.first().is_some_and(|id| id.value() == AUTHORITY_KEY_IDENTIFIER))?;
    let identifiers = parse_sequence(extension.last()?.value())?;
    let key = identifiers.iter().find(|identifier| identifier.tag() == Tag::context(0))?;
    Some([key, serial].map(|part| URL_SAFE_NO_PAD.encode(part.value())).join("."))
}

/// `None` without a valid window.
pub fn parse_renewal_info(document: &Value) -> Option<RenewalInfo> {
    let parse = |end| date::parse_iso8601(document["suggestedWindow"][end].as_str()?.as_bytes());
    let start = parse("start")?;
    let end = parse("end")?;
    let explanation = document["explanationURL"].as_str().map(str::to_owned);
    (start < end).then_some(RenewalInfo { start, end, explanation, retry_after: None })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};
    use serde_json::json;

    use super::*;

    /// The numbers are those of the RFC's example.
    #[test]
    fn certificate_id_has_the_key_identifier_and_the_signed_serial_number() {
        let key_id = URL_SAFE_NO_PAD.decode("aYhba4dGQEHhs3uEe6CuLN4ByNQ").unwrap();
        let mut params = CertificateParams::new(["example.com".to_owned()]).unwrap();
        params.serial_number = Some(0x8765_4321_u64.into());
        params.key_identifier_method = KeyIdMethod::PreSpecified(key_id);
        let sign = |params: &CertificateParams| {
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        assert_eq!(find_certificate_id(&sign(&params)), None, "it has no such extension");
        params.use_authority_key_identifier_extension = true;
        let id = find_certificate_id(&sign(&params));
        assert_eq!(id.as_deref(), Some("aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE"));
    }

    #[test]
    fn renewal_windows_must_end_after_their_start() {
        let parse = |start: &str, end: &str| {
            let info = json!({ "suggestedWindow": { "start": start, "end": end } });
            parse_renewal_info(&info).map(|info| (info.start.0, info.end.0))
        };
        let early = "1970-01-01T00:00:01Z";
        let late = "1970-01-01T01:00:02.5+01:00";
        assert_eq!(parse(early, late), Some((1000, 2500)));
        assert_eq!([parse(late, early), parse(early, early), parse("soon", late)], [None; 3]);
    }
}
