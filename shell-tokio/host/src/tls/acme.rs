//! An ACME client (RFC 8555). The core decides what to order.
//!
//! `instant-acme` 0.8 does not fit. It polls with the timer of tokio, which `mewsd-smol` lacks, and
//! its errors drop the `Retry-After` of a rate limit. Adapters for both would replace the code that
//! it saves.

use std::time::{Duration, Instant};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use hyper::{
    Request, Response,
    header::{AsHeaderName, CONTENT_TYPE, DATE, LOCATION, RETRY_AFTER, USER_AGENT},
    http,
};
use mews_core::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Authority, Certificate,
        Challenge, ExternalAccount, Method, Order, RenewalInfo,
    },
    backoff::Backoff,
    date,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::{
    digest::{SHA256, digest},
    hmac,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;

use crate::{
    clock::Clock,
    http::client::{fetch_response, load_tls_connector},
    runtime::{Runtime, timeout},
    tls::{
        certificate_files::parse_certified_key,
        renewal_info::{find_certificate_id, parse_renewal_info},
    },
};

/// Includes the validation by the certificate authority. The core relies on this for its claims.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_BACKOFF: Backoff = Backoff::from_millis(250, 15_000);

/// How often a request is repeated because its nonce was no longer valid.
const NONCE_RETRIES: usize = 10;

const USER_AGENT_VALUE: &str = concat!("mews/", env!("CARGO_PKG_VERSION"));

const NO_ROOTS: &str =
    "the system trusts no certificates; install the package ca-certificates, or set SSL_CERT_FILE";

fn unavailable_error(reason: impl ToString) -> AcmeError {
    AcmeError::new(AcmeErrorKind::Unavailable, reason.to_string())
}

fn refused_error(reason: impl ToString) -> AcmeError {
    AcmeError::new(AcmeErrorKind::Refused, reason.to_string())
}

/// Performs one ACME step: a registration, an order or a revocation, for example.
pub async fn perform_command<R: Runtime>(
    runtime: &R,
    command: AcmeCommand,
) -> Result<AcmeReport, AcmeError> {
    let done = timeout::<R, _>(STEP_TIMEOUT, Box::pin(run_step(runtime, command))).await;
    done.unwrap_or_else(|| Err(unavailable_error("the authority has not finished in time")))
}

async fn run_step<R: Runtime>(runtime: &R, command: AcmeCommand) -> Result<AcmeReport, AcmeError> {
    match command {
        AcmeCommand::Register { authority } => {
            let random = SystemRandom::new();
            let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random);
            let key = key.map_err(|_| unavailable_error("cannot create a key"))?;
            let account = Account { url: String::new(), key: STANDARD.encode(key.as_ref()) };
            let mut session = AcmeSession::open(runtime, &authority.directory, &account).await?;
            session.register(account, &authority).await.map(AcmeReport::Registered)
        }
        AcmeCommand::Order { directory, account, name, method, replaces } => {
            let mut session = AcmeSession::open(runtime, &directory, &account).await?;
            let (order, challenge) =
                Box::pin(session.create_order(name, method, replaces.as_deref())).await?;
            Ok(AcmeReport::Ordered(order, challenge))
        }
        AcmeCommand::Finish { directory, account, order } => {
            let mut session = AcmeSession::open(runtime, &directory, &account).await?;
            Box::pin(session.finish_order(&order)).await.map(AcmeReport::Issued)
        }
        AcmeCommand::Deactivate { directory, account } => {
            let mut session = AcmeSession::open(runtime, &directory, &account).await?;
            session.post(&account.url, Some(&json!({ "status": "deactivated" }))).await?;
            Ok(AcmeReport::Done)
        }
        AcmeCommand::Revoke { directory, certificate } => {
            revoke_certificate(runtime, &directory, &certificate).await.map(|()| AcmeReport::Done)
        }
        AcmeCommand::RenewalInfo { directory, chain } => {
            fetch_renewal_info(runtime, &directory, &chain).await.map(AcmeReport::RenewalInfo)
        }
    }
}

/// Signs with the certificate's own key (RFC 8555 §7.6). That proves the compromise, and needs no
/// account.
async fn revoke_certificate<R: Runtime>(
    runtime: &R,
    directory: &str,
    certificate: &Certificate,
) -> Result<(), AcmeError> {
    /// RFC 5280 §5.3.1.
    const KEY_COMPROMISE: u8 = 1;
    let key = KeyPair::from_pem(&certificate.key).map_err(refused_error)?;
    let signer = Account { url: String::new(), key: STANDARD.encode(key.serialize_der()) };
    let (parsed, _) =
        parse_certified_key(&certificate.chain, &certificate.key).map_err(refused_error)?;
    let leaf = URL_SAFE_NO_PAD.encode(parsed.end_entity_cert().map_err(refused_error)?);
    let mut session = AcmeSession::open(runtime, directory, &signer).await?;
    let url = require_text(&session.directory["revokeCert"], "revokeCert")?;
    let payload = json!({ "certificate": leaf, "reason": KEY_COMPROMISE });
    session.post(&url, Some(&payload)).await.map(drop)
}

async fn load_connector<R: Runtime>(runtime: &R) -> Result<TlsConnector, AcmeError> {
    let tls = runtime.run_blocking(|| load_tls_connector(|_| NO_ROOTS.to_owned())).await;
    tls.map_err(unavailable_error)?.map_err(unavailable_error)
}

/// Reads a resource that needs no account.
async fn fetch_resource<R: Runtime>(
    runtime: &R,
    tls: &TlsConnector,
    url: &str,
) -> Result<Response<Bytes>, AcmeError> {
    let request = Request::get(url).header(USER_AGENT, USER_AGENT_VALUE);
    let request = request.body(String::new()).map_err(refused_error)?;
    let response = fetch_response(runtime, Some(tls), request).await.map_err(unavailable_error)?;
    if !response.status().is_success() {
        let problem = parse_problem(&response);
        return Err(AcmeError { reason: format!("{url}: {problem}"), ..problem });
    }
    Ok(response)
}

async fn fetch_renewal_info<R: Runtime>(
    runtime: &R,
    directory: &str,
    chain: &str,
) -> Result<Option<RenewalInfo>, AcmeError> {
    let tls = load_connector(runtime).await?;
    let directory = parse_json(&fetch_resource(runtime, &tls, directory).await?)?;
    let Some(url) = directory["renewalInfo"].as_str() else { return Ok(None) };
    let Some(id) = find_certificate_id(chain) else { return Ok(None) };
    let url = format!("{}/{id}", url.trim_end_matches('/'));
    let response = fetch_resource(runtime, &tls, &url).await?;
    let info = parse_renewal_info(&parse_json(&response)?);
    let info = info.ok_or_else(|| refused_error("the authority sent no valid renewal window"))?;
    Ok(Some(RenewalInfo { retry_after: parse_retry_after(&response), ..info }))
}

struct AcmeSession<R: Runtime> {
    runtime: R,
    tls: TlsConnector,
    directory: Value,
    key: EcdsaKeyPair,
    random: SystemRandom,
    /// The URL of the account; empty before it is created.
    account_url: String,
    /// For the next request.
    nonce: Option<String>,
}

/// `name` is for the error message.
fn require_text(field: &Value, name: &str) -> Result<String, AcmeError> {
    let text = field.as_str().map(str::to_owned);
    text.ok_or_else(|| unavailable_error(format!("the authority sent no {name}")))
}

fn find_header(response: &Response<Bytes>, name: impl AsHeaderName) -> Option<String> {
    Some(response.headers().get(name)?.to_str().ok()?.to_owned())
}

fn parse_json(response: &Response<Bytes>) -> Result<Value, AcmeError> {
    serde_json::from_slice(response.body())
        .map_err(|error| unavailable_error(format!("the authority sent no JSON: {error}")))
}

/// The error in a response that is not a success.
fn parse_problem(response: &Response<Bytes>) -> AcmeError {
    let problem = serde_json::from_slice(response.body()).unwrap_or(Value::Null);
    let status = response.status();
    let kind = match problem["type"].as_str() {
        Some("urn:ietf:params:acme:error:accountDoesNotExist") => AcmeErrorKind::NoAccount,
        _ if status.is_server_error() => AcmeErrorKind::Unavailable,
        _ => AcmeErrorKind::Refused,
    };
    let detail = problem["detail"].as_str().map_or_else(|| status.to_string(), str::to_owned);
    AcmeError { retry_after: parse_retry_after(response), ..AcmeError::new(kind, detail) }
}

/// The header has seconds or a date. A date counts from the response's `Date`, because this
/// machine's clock may be wrong.
fn parse_retry_after(response: &Response<Bytes>) -> Option<Duration> {
    let text = find_header(response, RETRY_AFTER)?;
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let sent = find_header(response, DATE).and_then(|sent| date::parse_http(sent.as_bytes()));
    let sent = sent.unwrap_or_else(|| Clock::start().now().wall);
    Some(Duration::from_millis(date::parse_http(text.as_bytes())?.0.saturating_sub(sent.0)))
}

impl<R: Runtime> AcmeSession<R> {
    async fn open(runtime: &R, directory: &str, account: &Account) -> Result<Self, AcmeError> {
        let random = SystemRandom::new();
        let key = STANDARD.decode(&account.key).ok().and_then(|key| {
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key, &random).ok()
        });
        let key = key.ok_or_else(|| {
            AcmeError::new(AcmeErrorKind::NoAccount, "the key of the account is damaged")
        })?;
        let tls = load_connector(runtime).await?;
        let found = fetch_resource(runtime, &tls, directory).await?;
        let directory = parse_json(&found)?;
        let account_url = account.url.clone();
        Ok(Self { runtime: runtime.clone(), tls, directory, key, random, account_url, nonce: None })
    }

    async fn send(
        &self,
        request: http::Result<Request<String>>,
    ) -> Result<Response<Bytes>, AcmeError> {
        let request = request.map_err(unavailable_error)?;
        fetch_response(&self.runtime, Some(&self.tls), request).await.map_err(unavailable_error)
    }

    /// The public key in the form of RFC 7638, whose hash identifies it.
    fn public_key(&self) -> Value {
        // After a byte for the format, the two coordinates have 32 bytes each.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
        json!({ "crv": "P-256", "kty": "EC", "x": x, "y": y })
    }

    /// The body of a signed request (RFC 7515).
    fn sign_request(
        &self,
        url: &str,
        nonce: &str,
        payload: Option<&Value>,
    ) -> Result<String, AcmeError> {
        let mut head = json!({ "alg": "ES256", "nonce": nonce, "url": url });
        if self.account_url.is_empty() {
            head["jwk"] = self.public_key();
        } else {
            head["kid"] = json!(self.account_url);
        }
        let head = URL_SAFE_NO_PAD.encode(head.to_string());
        let payload = payload.map_or_default(ToString::to_string);
        let payload = URL_SAFE_NO_PAD.encode(payload);
        let signature = self.key.sign(&self.random, format!("{head}.{payload}").as_bytes());
        let signature = signature.map_err(|_| unavailable_error("cannot sign a request"))?;
        let signature = URL_SAFE_NO_PAD.encode(signature);
        let body = json!({ "protected": head, "payload": payload, "signature": signature });
        Ok(body.to_string())
    }

    /// External account binding: our public key, signed with the key of the external account.
    fn sign_account_binding(
        &self,
        url: &str,
        external: &ExternalAccount,
    ) -> Result<Value, AcmeError> {
        let key = URL_SAFE_NO_PAD.decode(external.key.trim_end_matches('='));
        let key = key.map_err(|_| refused_error("external_account_key is not Base64 for URLs"))?;
        let head = json!({ "alg": "HS256", "kid": external.id, "url": url });
        let head = URL_SAFE_NO_PAD.encode(head.to_string());
        let payload = URL_SAFE_NO_PAD.encode(self.public_key().to_string());
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let signature = hmac::sign(&key, format!("{head}.{payload}").as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(signature);
        Ok(json!({ "protected": head, "payload": payload, "signature": signature }))
    }

    async fn take_nonce(&mut self) -> Result<String, AcmeError> {
        if let Some(nonce) = self.nonce.take() {
            return Ok(nonce);
        }
        let url = require_text(&self.directory["newNonce"], "newNonce")?;
        let request = Request::head(url).header(USER_AGENT, USER_AGENT_VALUE).body(String::new());
        let response = self.send(request).await?;
        if !response.status().is_success() {
            return Err(parse_problem(&response));
        }
        let nonce = find_header(&response, "replay-nonce");
        nonce.ok_or_else(|| unavailable_error("the authority sent no nonce"))
    }

    /// Sends a signed request. Without a payload, it only reads.
    async fn post(
        &mut self,
        url: &str,
        payload: Option<&Value>,
    ) -> Result<Response<Bytes>, AcmeError> {
        for _ in 0..NONCE_RETRIES {
            let nonce = self.take_nonce().await?;
            let request = Request::post(url)
                .header(USER_AGENT, USER_AGENT_VALUE)
                .header(CONTENT_TYPE, "application/jose+json")
                .body(self.sign_request(url, &nonce, payload)?);
            let response = self.send(request).await?;
            self.nonce = find_header(&response, "replay-nonce");
            if response.status().is_success() {
                return Ok(response);
            }
            let error = serde_json::from_slice::<Value>(response.body()).unwrap_or(Value::Null);
            if error["type"] == "urn:ietf:params:acme:error:alreadyRevoked" {
                return Ok(response);
            }
            if error["type"] != "urn:ietf:params:acme:error:badNonce" {
                return Err(parse_problem(&response));
            }
        }
        Err(unavailable_error("the authority accepts none of its nonces"))
    }

    async fn register(
        &mut self,
        account: Account,
        authority: &Authority,
    ) -> Result<Account, AcmeError> {
        let contact: Vec<String> =
            authority.email.iter().map(|email| format!("mailto:{email}")).collect();
        let url = require_text(&self.directory["newAccount"], "newAccount")?;
        let mut payload = json!({ "termsOfServiceAgreed": true, "contact": contact });
        if let Some(external) = &authority.external_account {
            payload["externalAccountBinding"] = self.sign_account_binding(&url, external)?;
        }
        let created = self.post(&url, Some(&payload)).await?;
        let url = find_header(&created, LOCATION);
        let url = url.ok_or_else(|| unavailable_error("the authority sent no account"))?;
        Ok(Account { url, ..account })
    }

    /// An order that names its predecessor is exempt from the limits of Let's Encrypt.
    async fn post_order(
        &mut self,
        name: &str,
        replaces: Option<&str>,
    ) -> Result<Response<Bytes>, AcmeError> {
        let url = require_text(&self.directory["newOrder"], "newOrder")?;
        let payload = json!({ "identifiers": [{ "type": "dns", "value": name }] });
        let replaces = replaces.filter(|_| self.directory["renewalInfo"].is_string());
        if let Some(id) = replaces.and_then(find_certificate_id) {
            let mut renewal = payload.clone();
            renewal["replaces"] = json!(id);
            match self.post(&url, Some(&renewal)).await {
                // An interrupted order has replaced the certificate already, or it belongs to an
                // earlier account.
                Err(error)
                    if error.kind == AcmeErrorKind::Refused && error.retry_after.is_none() =>
                {
                    log::info!("ordering {name} without naming its present certificate: {error}");
                }
                result => return result,
            }
        }
        self.post(&url, Some(&payload)).await
    }

    async fn create_order(
        &mut self,
        name: String,
        method: Method,
        replaces: Option<&str>,
    ) -> Result<(Order, Option<Challenge>), AcmeError> {
        let created = self.post_order(&name, replaces).await?;
        let url = find_header(&created, LOCATION);
        let url = url.ok_or_else(|| unavailable_error("the authority sent no order"))?;
        let order = parse_json(&created)?;
        let authorization = require_text(&order["authorizations"][0], "authorization")?;
        let finalize = require_text(&order["finalize"], "finalize")?;
        let mut order = Order { name, url, authorization, finalize, challenge: None };
        let found = parse_json(&self.post(&order.authorization, None).await?)?;
        if found["status"] == "valid" {
            return Ok((order, None));
        }
        let offered = found["challenges"].as_array().map_or_default(Vec::as_slice);
        let challenge = offered.iter().find(|offered| offered["type"] == method.name());
        let challenge = challenge.ok_or_else(|| {
            refused_error(format!("the authority does not offer the challenge {}", method.name()))
        })?;
        order.challenge = Some(require_text(&challenge["url"], "url of a challenge")?);
        let token = require_text(&challenge["token"], "token")?;
        let thumbprint = digest(&SHA256, self.public_key().to_string().as_bytes());
        let answer = format!("{token}.{}", URL_SAFE_NO_PAD.encode(thumbprint));
        Ok((order, Some(Challenge { method, token, answer })))
    }

    async fn poll_while_status(&mut self, url: &str, pending: &[&str]) -> Result<Value, AcmeError> {
        let mut retry = 0;
        loop {
            let response = self.post(url, None).await?;
            let found = parse_json(&response)?;
            if !pending.iter().any(|state| found["status"] == *state) {
                return Ok(found);
            }
            let wait = POLL_BACKOFF.delay(retry);
            let next = parse_retry_after(&response).unwrap_or(wait).clamp(wait, POLL_BACKOFF.max);
            R::sleep_until(Instant::now() + next).await;
            retry += 1;
        }
    }

    async fn finish_order(&mut self, order: &Order) -> Result<Certificate, AcmeError> {
        if let Some(challenge) = &order.challenge {
            self.post(challenge, Some(&json!({}))).await?;
            let checked =
                self.poll_while_status(&order.authorization, &["pending", "processing"]).await?;
            if checked["status"] != "valid" {
                let all = checked["challenges"].as_array().map_or_default(Vec::as_slice);
                let detail = all.iter().find_map(|challenge| challenge["error"]["detail"].as_str());
                return Err(refused_error(
                    detail.unwrap_or("the authority could not check the domain"),
                ));
            }
        }
        self.poll_while_status(&order.url, &["pending"]).await?;
        let csr_error =
            |error: rcgen::Error| unavailable_error(format!("cannot create a request: {error}"));
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(csr_error)?;
        let mut params = CertificateParams::new([order.name.clone()]).map_err(csr_error)?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&key).map_err(csr_error)?;
        let request = json!({ "csr": URL_SAFE_NO_PAD.encode(request.der()) });
        self.post(&order.finalize, Some(&request)).await?;
        let done = self.poll_while_status(&order.url, &["ready", "processing"]).await?;
        if done["status"] != "valid" {
            return Err(refused_error(
                done["error"]["detail"].as_str().unwrap_or("the order has failed"),
            ));
        }
        let chain = self.post(&require_text(&done["certificate"], "certificate")?, None).await?;
        let chain = String::from_utf8_lossy(chain.body()).into_owned();
        let key = key.serialize_pem();
        let (_, valid) = parse_certified_key(&chain, &key).map_err(refused_error)?;
        Ok(Certificate { chain, key, valid, issuance: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_may_be_seconds_or_a_date() {
        for (header, expected) in
            [("120", Some(120)), ("Sun, 06 Nov 1994 09:00:00 GMT", Some(3600)), ("soon", None)]
        {
            let response = Response::builder().status(503).header(RETRY_AFTER, header);
            let response = response.header(DATE, "Sun, 06 Nov 1994 08:00:00 GMT");
            let error = parse_problem(&response.body(Bytes::new()).unwrap());
            assert_eq!(error.retry_after, expected.map(Duration::from_secs), "{header}");
        }
    }
}
