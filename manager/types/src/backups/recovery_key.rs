//! The key that opens a repository when every host is lost, in a form that people can copy by hand.

use crate::Secret;
use sha2::{Digest, Sha256};
use std::str::FromStr;

/// 160 random bits. The written form adds two bytes of their SHA-256, which tell a typing error from a wrong key.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey(pub [u8; 20]);

impl RecoveryKey {
    /// Formats the key as eleven groups of four hexadecimal digits.
    pub fn written(&self) -> Secret {
        let bytes = [&self.0[..], &Sha256::digest(self.0)[..2]].concat();
        let groups: Vec<String> = bytes.chunks(2).map(|two| format!("{:02x}{:02x}", two[0], two[1])).collect();
        Secret::new(groups.join("-"))
    }
}

impl FromStr for RecoveryKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let digits = text.chars().filter(|c| !c.is_whitespace() && !['-', '\u{feff}'].contains(c));
        let digits: Option<Vec<u32>> = digits.map(|c| c.to_digit(16)).collect();
        let digits = digits.filter(|digits| digits.len() == 44);
        let digits = digits.ok_or("this is not a recovery key; expected 11 groups of 4 hexadecimal digits, as `pgstead repository new-key` prints them")?;
        let bytes: Vec<u8> = digits.chunks(2).map(|two| (two[0] << 4 | two[1]) as u8).collect();
        match Sha256::digest(&bytes[..20])[..2] == bytes[20..] {
            true => Ok(Self(std::array::from_fn(|at| bytes[at]))),
            false => Err("the recovery key has a typing error; compare it with your copy"),
        }
    }
}
