//! Origins and messages of logical replication (`access/rmgrdesc/replorigindesc.c`, `logicalmsgdesc.c`).

use crate::cursor::Cursor;
use crate::{Fault, LogicalMessage, Record};

pub(super) fn of_origin(record: &Record<'_>) -> Result<String, Fault> {
    let mut cursor = Cursor::new("replication origin", record.main_data());
    match record.kind().operation() {
        0x00 => {
            let (lsn, node, force) = (cursor.lsn()?, cursor.u16()?, cursor.u8()?);
            Ok(format!("set {node}; lsn {lsn}; force: {force}"))
        }
        0x10 => Ok(format!("drop {}", cursor.u16()?)),
        _ => Ok(String::new()),
    }
}

/// A message with all its bytes, as `xl_logical_message` has it (`replication/message.h`).
pub(super) fn of_message(record: &Record<'_>) -> Result<String, Fault> {
    if record.kind().operation() != 0x00 {
        return Ok(String::new());
    }
    let message = LogicalMessage::decode(record)?;
    let kind = if message.is_transactional {
        "transactional"
    } else {
        "non-transactional"
    };
    let prefix = String::from_utf8_lossy(message.prefix);
    let (bytes, payload) = (message.content.len(), hexadecimal(message.content));
    Ok(format!(
        "{kind}, prefix \"{prefix}\"; payload ({bytes} bytes): {payload}"
    ))
}

/// `01 FE`. A message may have megabytes, which `format!` for each byte would make slow.
fn hexadecimal(bytes: &[u8]) -> String {
    const DIGITS: [char; 16] = [
        '0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'A', 'B', 'C', 'D', 'E', 'F',
    ];
    let mut text = String::with_capacity(3 * bytes.len());
    for byte in bytes {
        if !text.is_empty() {
            text.push(' ');
        }
        text.extend([byte >> 4, byte & 0x0F].map(|digit| DIGITS[usize::from(digit)]));
    }
    text
}
