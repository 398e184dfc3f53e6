//! Encrypts and decrypts the data of objects, with the key of a client or of the cluster.

pub mod checksum;
pub mod cipher;
use bytes::Bytes;
use mews_cluster::{task::Cx, view::Config};
use mews_store::table::object::{Sse, SseKey};

use crate::encryption::cipher::{Cipher, Salt, Secret};

/// Encrypts new data.
#[derive(Clone, Debug)]
pub struct Encryptor {
    /// The salt and key reference that are stored with the data.
    pub stored: Sse,
    secret: Secret,
}

impl Encryptor {
    fn new(cx: &Cx, secret: Secret, key: impl Fn(&Salt) -> SseKey) -> Self {
        let salt: Salt = cx.random();
        Self { stored: Sse { key: key(&salt), salt }, secret }
    }

    pub fn for_customer(cx: &Cx, secret: Secret) -> Self {
        Self::new(cx, secret.clone(), |salt| SseKey::Customer(secret.key_fingerprint(salt)))
    }

    /// Each part of an upload has its own salt.
    pub fn with_new_salt(&self, cx: &Cx) -> Self {
        Self { stored: Sse { salt: cx.random(), ..self.stored }, secret: self.secret.clone() }
    }

    pub fn cipher(&self) -> Cipher {
        self.secret.cipher(&self.stored.salt)
    }

    /// The entity tag of the data. Objects with a key of the cluster have the usual one.
    pub fn entity_tag(&self, md5: [u8; 16]) -> [u8; 16] {
        match self.stored.key {
            SseKey::Customer(_) => self.secret.entity_tag(&md5),
            SseKey::Cluster(_) => md5,
        }
    }
}

/// Decrypts the data of an object.
#[derive(Clone, Debug)]
pub struct Decryptor(pub Secret);

impl Decryptor {
    /// The encryption of the object that an upload with this key becomes.
    pub fn to_encryptor(&self, upload: Sse) -> Encryptor {
        Encryptor { stored: upload, secret: self.0.clone() }
    }
}

/// Decrypts bytes, given the salt of their data and their offset in it. Data without a key or salt
/// is not encrypted.
pub fn decrypt(decryptor: Option<&Decryptor>, place: Option<(Salt, u64)>, bytes: Bytes) -> Bytes {
    let Some((decryptor, (salt, offset))) = decryptor.zip(place) else { return bytes };
    decryptor.0.cipher(&salt).apply_at(offset, &bytes)
}

/// `None` if this node's configuration has no key.
pub fn cluster_encryptor(cx: &Cx, config: &Config) -> Option<Encryptor> {
    let key = config.encryption_keys.first()?;
    Some(Encryptor::new(cx, Secret::new(key.bytes()), |_| SseKey::Cluster(key.id())))
}

/// Fails if this node's configuration lacks the key with this ID.
pub fn cluster_decryptor(config: &Config, id: [u8; 8]) -> Result<Decryptor, String> {
    let key = config.encryption_keys.iter().find(|key| key.id() == id).ok_or_else(|| {
        format!(
            "This object is encrypted with the key {}, which is missing in the option \
             encryption_key of this node.",
            hex::encode(id)
        )
    })?;
    Ok(Decryptor(Secret::new(key.bytes())))
}
