/// What a message is, without its contents. Its number is the byte that starts the message (`LogicalRepMsgType` in
/// `logicalproto.h`), and its text is the name in PostgreSQL's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::FromRepr)]
#[repr(u8)]
#[strum(serialize_all = "lowercase")]
#[expect(missing_docs, reason = "each names a variant of `Message`")]
pub enum Kind {
    Begin = b'B',
    Commit = b'C',
    Origin = b'O',
    Insert = b'I',
    Update = b'U',
    Delete = b'D',
    Truncate = b'T',
    Relation = b'R',
    Type = b'Y',
    #[strum(to_string = "logical decoding")]
    Message = b'M',
    #[strum(to_string = "begin prepare")]
    BeginPrepare = b'b',
    Prepare = b'P',
    #[strum(to_string = "commit prepared")]
    CommitPrepared = b'K',
    #[strum(to_string = "rollback prepared")]
    RollbackPrepared = b'r',
    #[strum(to_string = "stream start")]
    StreamStart = b'S',
    #[strum(to_string = "stream stop")]
    StreamStop = b'E',
    #[strum(to_string = "stream commit")]
    StreamCommit = b'c',
    #[strum(to_string = "stream abort")]
    StreamAbort = b'A',
    #[strum(to_string = "stream prepare")]
    StreamPrepare = b'p',
}
