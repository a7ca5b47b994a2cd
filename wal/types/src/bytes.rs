use std::str::FromStr;

use serde::{Deserialize, Deserializer};

/// A number of bytes: in a file a number, or text like `"256MB"`, `"50GB"` (powers of 1024, as PostgreSQL counts).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Debug)]
#[debug("{_0}B")]
pub struct Bytes(pub u64);

impl FromStr for Bytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let unit = match text[digits..].trim() {
            "" | "B" => 0,
            "kB" | "KB" => 10,
            "MB" => 20,
            "GB" => 30,
            "TB" => 40,
            _ => {
                return Err(format!(
                    "invalid size {text:?}: expected a number and B, kB, MB, GB or TB"
                ));
            }
        };
        let number: u64 = text[..digits]
            .parse()
            .map_err(|_| format!("invalid size {text:?}: expected a number first"))?;
        number
            .checked_mul(1 << unit)
            .map(Bytes)
            .ok_or_else(|| format!("invalid size {text:?}: too large"))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a number of bytes or text like \"256MB\"")]
        enum Form {
            Number(u64),
            Text(String),
        }
        match Form::deserialize(deserializer)? {
            Form::Number(bytes) => Ok(Bytes(bytes)),
            Form::Text(text) => text.parse().map_err(serde::de::Error::custom),
        }
    }
}
