//! The kinds of messages. One byte means different things in the two directions.

macro_rules! kinds {
    ($(#[$doc:meta])* $name:ident { $($kind:ident = $byte:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "PostgreSQL's manual has them")]
        pub enum $name {
            $($kind,)*
            /// One that the endpoint does not look at.
            Other(u8),
        }

        impl From<u8> for $name {
            #[inline]
            fn from(byte: u8) -> Self {
                match byte {
                    $($byte => $name::$kind,)*
                    other => $name::Other(other),
                }
            }
        }

        impl From<$name> for u8 {
            #[inline]
            fn from(kind: $name) -> Self {
                match kind {
                    $($name::$kind => $byte,)*
                    $name::Other(byte) => byte,
                }
            }
        }
    };
}

kinds! {
    /// What a client sends.
    FromClient {
        Bind = b'B',
        Close = b'C',
        CopyData = b'd',
        CopyDone = b'c',
        CopyFail = b'f',
        Describe = b'D',
        Execute = b'E',
        Flush = b'H',
        FunctionCall = b'F',
        Parse = b'P',
        Password = b'p',
        Query = b'Q',
        Sync = b'S',
        Terminate = b'X',
    }
}

kinds! {
    /// What a server sends.
    FromServer {
        Authentication = b'R',
        BackendKeyData = b'K',
        BindComplete = b'2',
        CloseComplete = b'3',
        CommandComplete = b'C',
        CopyData = b'd',
        CopyIn = b'G',
        DataRow = b'D',
        EmptyQuery = b'I',
        Error = b'E',
        NegotiateVersion = b'v',
        NoData = b'n',
        Notice = b'N',
        Notification = b'A',
        ParameterDescription = b't',
        ParameterStatus = b'S',
        ParseComplete = b'1',
        PortalSuspended = b's',
        ReadyForQuery = b'Z',
        RowDescription = b'T',
    }
}

kinds! {
    /// A field of an error or a notice.
    Field {
        Code = b'C',
        Detail = b'D',
        Hint = b'H',
        Message = b'M',
        Position = b'P',
        Routine = b'R',
        Severity = b'V',
    }
}

/// `Describe` and `Close` name a statement with this byte.
pub const STATEMENT: u8 = b'S';
/// They name a portal with this one.
pub const PORTAL: u8 = b'P';
