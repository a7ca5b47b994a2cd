/// The kind of a frame. The numbers are part of the protocol and never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum Kind {
    /// The sender's identity. It is the first frame in each direction.
    Hello = 1,
    /// The acceptor accepts the dialer.
    Ready = 2,
    /// The dialer says what it wants to receive.
    Subscribe = 3,
    /// A piece of a block.
    Block = 4,
    /// Stream 0: how many more bytes of blocks may be sent. Another stream: how many more frames of that answer may be
    /// sent.
    Credit = 5,
    /// What the sender of this frame has taken.
    Ack = 6,
    /// Shows that the sender is alive, and its position.
    Heartbeat = 7,
    /// A request of the dialer.
    Request = 8,
    /// A piece of one message of the answer.
    Response = 9,
    /// The end of an answer. With `FAILED`, the answer was given up, and a text says why.
    ResponseEnd = 10,
    /// The dialer does not need the rest of an answer.
    Cancel = 11,
    /// The link is refused, with an error class and a text.
    Error = 12,
    /// Checks whether the peer is alive.
    Ping = 13,
    /// The answer to a ping, with the same payload.
    Pong = 14,
    /// An orderly end of the link.
    Goodbye = 15,
}

/// Largest payload of any frame, in bytes. It limits how long one frame can delay those behind it.
pub const PAYLOAD_MAX: usize = 1 << 20;
/// Largest acknowledgement or heartbeat, in bytes. That is many times the size of the positions of all origins.
pub const SMALL_MAX: usize = 16 << 10;
/// Largest subscription, in bytes.
pub const SUBSCRIBE_MAX: usize = 64 << 10;
const TEXT_MAX: usize = 4 << 10;
const NUMBER: usize = 8;

impl Kind {
    /// The minimum and maximum payload length of this kind, in bytes.
    pub(super) fn payload_bounds(self) -> (usize, usize) {
        match self {
            Kind::Block | Kind::Request | Kind::Response => (0, PAYLOAD_MAX),
            Kind::Subscribe => (0, SUBSCRIBE_MAX),
            Kind::Ack | Kind::Heartbeat => (0, SMALL_MAX),
            Kind::Hello | Kind::Error | Kind::ResponseEnd => (0, TEXT_MAX),
            Kind::Credit | Kind::Ping | Kind::Pong => (NUMBER, NUMBER),
            Kind::Ready | Kind::Cancel | Kind::Goodbye => (0, 0),
        }
    }

    /// The flags that this kind may have.
    pub(super) fn flags(self) -> Flags {
        match self {
            Kind::Block | Kind::Response => Flags(Flags::FIRST.0 | Flags::LAST.0),
            Kind::ResponseEnd => Flags::FAILED,
            Kind::Hello
            | Kind::Ready
            | Kind::Subscribe
            | Kind::Credit
            | Kind::Ack
            | Kind::Heartbeat
            | Kind::Request
            | Kind::Cancel
            | Kind::Error
            | Kind::Ping
            | Kind::Pong
            | Kind::Goodbye => Flags::NONE,
        }
    }

    /// Whether this kind may have the stream number.
    pub(super) fn takes_stream(self, stream: u32) -> bool {
        match self {
            Kind::Request | Kind::Response | Kind::ResponseEnd | Kind::Cancel => stream != 0,
            Kind::Credit => true,
            Kind::Hello
            | Kind::Ready
            | Kind::Subscribe
            | Kind::Block
            | Kind::Ack
            | Kind::Heartbeat
            | Kind::Error
            | Kind::Ping
            | Kind::Pong
            | Kind::Goodbye => stream == 0,
        }
    }
}

/// The flags of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Flags(pub(super) u8);

impl Flags {
    /// No flag.
    pub const NONE: Flags = Flags(0);
    /// The first piece of a larger payload.
    pub const FIRST: Flags = Flags(1);
    /// The last piece of a larger payload.
    pub const LAST: Flags = Flags(2);
    /// The end of an answer that failed.
    pub const FAILED: Flags = Flags(4);

    /// The union of both sets of flags.
    #[must_use]
    pub fn with(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// Whether all flags of `other` are set.
    #[must_use]
    pub fn has(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }
}
