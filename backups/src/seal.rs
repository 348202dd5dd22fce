//! The one encoding of all that is stored: a salt, then a zstd frame in AES-256-GCM.
//!
//! Each frame has a key of its own, derived from the salt and the frame's name. So no nonce is used twice, and a frame that a store
//! serves under another name does not open.

use crate::error::{Error, Result};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::cell::RefCell;
use zstd::bulk::{Compressor, Decompressor};

const SALT_BYTES: usize = 16;
pub const TAG_BYTES: usize = 16;
/// Higher levels cost much more time than they save space on pages.
const LEVEL: i32 = 1;
/// Above the largest WAL record. A backup with a larger index fails.
pub const PLAIN_BYTES_MAX: u64 = 4 << 30;

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(LEVEL).expect("the level is valid"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel has random numbers");
    bytes
}

#[derive(Clone)]
pub struct Key(hmac::Key);

impl Key {
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// Users of the database do not know it, so they cannot compute the hashes of pages.
    pub fn hash_seed(&self) -> u64 {
        let tag = hmac::sign(&self.0, b"pages");
        u64::from_le_bytes(std::array::from_fn(|at| tag.as_ref()[at]))
    }

    fn of_frame(&self, salt: &[u8], name: &str) -> (LessSafeKey, Nonce) {
        let key = hmac::sign(&self.0, &[salt, name.as_bytes()].concat());
        let key = UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("SHA-256 gives 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }

    pub fn seal(&self, name: &str, plain: &[u8]) -> Vec<u8> {
        let salt = random::<SALT_BYTES>();
        let mut body = COMPRESSOR.with_borrow_mut(|zstd| zstd.compress(plain)).expect("zstd sizes its own buffer");
        let (key, nonce) = self.of_frame(&salt, name);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut body).expect("frames are below 64 GB");
        [&salt, &body[..], tag.as_ref()].concat()
    }

    pub fn open(&self, name: &str, frame: &mut [u8]) -> Result<Vec<u8>> {
        let (salt, body) =
            frame.split_at_mut_checked(SALT_BYTES).ok_or_else(|| Error::damaged(name, "it is too short"))?;
        let (key, nonce) = self.of_frame(salt, name);
        let body =
            key.open_in_place(nonce, Aad::empty(), body).map_err(|_| Error::damaged(name, "its checksum is wrong"))?;
        let size = zstd::zstd_safe::get_frame_content_size(body).ok().flatten().filter(|size| *size <= PLAIN_BYTES_MAX);
        let size = size.ok_or_else(|| Error::damaged(name, "it has no valid size"))?;
        DECOMPRESSOR
            .with_borrow_mut(|zstd| zstd.decompress(body, size as usize))
            .map_err(|error| Error::damaged(name, error))
    }
}

/// Bytes as Base64 in JSON.
pub mod base64_text {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(from)?).map_err(serde::de::Error::custom)
    }
}
