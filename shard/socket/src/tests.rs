use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::outbox::Outbox;
use crate::table::TABLE;
use crate::{Socket, bell, hold_rounds, ring};

/// A lost wake-up ends a test after this time.
const HANG: Duration = Duration::from_secs(60);

/// Its buffers are small, so that sends are cut short.
fn unix() -> (Socket, Socket) {
    let of = |socket| {
        sockopt::set_socket_send_buffer_size(&socket, 1).unwrap();
        Socket::of_unix(socket).unwrap()
    };
    let (one, other) = UnixStream::pair().unwrap();
    (of(one), of(other))
}

async fn tcp() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let one = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (other, _) = listener.accept().await.unwrap();
    for socket in [&one, &other] {
        socket.set_nodelay(true).unwrap();
        sockopt::set_socket_send_buffer_size(socket, 16 << 10).unwrap();
    }
    (one, other)
}

/// Sends messages of all sizes in pieces, and expects each back.
async fn ask(mut socket: Socket, seed: u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    for _ in 0..40 {
        let most = [100, 100, 5_000, 20_000, 200_000][random.random_range(0..5)];
        let mut message = vec![0; random.random_range(1..most)];
        random.fill_bytes(&mut message);
        socket.write_u64(message.len() as u64).await.unwrap();
        for piece in message.chunks(random.random_range(most / 20..most)) {
            socket.write_all(piece).await.unwrap();
        }
        let mut answer = vec![0; message.len()];
        socket.read_exact(&mut answer).await.unwrap();
        assert!(answer == message, "seed {seed}");
    }
    socket.shutdown().await.unwrap();
    assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
}

async fn echo(mut socket: Socket) {
    while let Ok(length) = socket.read_u64().await {
        let mut message = vec![0; usize::try_from(length).unwrap()];
        socket.read_exact(&mut message).await.unwrap();
        socket.write_all(&message).await.unwrap();
    }
}

/// More pairs than one system call takes.
async fn crowd() {
    hold_rounds();
    let mut tasks = JoinSet::new();
    let mut pairs = Vec::from_iter((0..150).map(|_| unix()));
    for _ in 0..20 {
        let (one, other) = tcp().await;
        pairs.push((Socket::of_tcp(one).unwrap(), Socket::of_tcp(other).unwrap()));
    }
    for (seed, (one, other)) in (0..).zip(pairs) {
        tasks.spawn(ask(one, seed));
        tasks.spawn(echo(other));
    }
    timeout(HANG, tasks.join_all()).await.unwrap();
}

#[tokio::test]
async fn bytes_arrive_whole_and_in_order() {
    crowd().await;
    assert!(ring::was_used(), "this machine has no io_uring, or no round was held");
}

#[tokio::test]
async fn so_they_do_without_a_ring() {
    ring::do_without();
    crowd().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn so_they_do_on_several_threads() {
    crowd().await;
}

/// Returns as the owner of a socket that a round has read: that round gathers what is written next.
async fn join_a_round() {
    let mut pairs = [unix(), unix(), unix()];
    for (one, other) in &mut pairs {
        assert!(
            Pin::new(one)
                .poll_read(&mut Context::from_waker(Waker::noop()), &mut ReadBuf::new(&mut [0]))
                .is_pending()
        );
        other.write_u8(1).await.unwrap();
    }
    pairs[0].0.read_u8().await.unwrap();
    assert!(TABLE.with_borrow(|table| table.read_at.is_some()));
}

/// Rounds know the order of spawned tasks only.
async fn in_rounds(test: impl Future<Output = ()> + Send + 'static) {
    hold_rounds();
    timeout(HANG, tokio::spawn(test)).await.unwrap().unwrap();
}

/// A pair whose first socket has a rest: the kernel has taken only a part of these bytes.
async fn with_a_rest() -> (Socket, Socket, Vec<u8>) {
    let ((mut one, other), bytes) = (unix(), Vec::from_iter((0..=250).cycle().take(8_000)));
    join_a_round().await;
    assert_eq!(one.write(&bytes).await.unwrap(), bytes.len());
    tokio::task::yield_now().await;
    assert!(TABLE.with_borrow(|table| matches!(table.members[0].outbox, Outbox::Full(_))));
    (one, other, bytes)
}

async fn read_all(mut socket: Socket) -> Vec<u8> {
    let mut all = Vec::new();
    socket.read_to_end(&mut all).await.unwrap();
    all
}

#[tokio::test]
async fn the_rest_is_sent_after_the_owner_has_gone() {
    in_rounds(async {
        let (one, other, bytes) = with_a_rest().await;
        drop(one);
        assert!(read_all(other).await == bytes);
    })
    .await;
}

#[tokio::test]
async fn another_thread_may_drop_a_socket() {
    in_rounds(async {
        let (one, other, bytes) = with_a_rest().await;
        std::thread::spawn(|| drop(one)).join().unwrap();
        assert!(read_all(other).await == bytes);
        assert!(TABLE.with_borrow(|table| table.members.is_empty()));
    })
    .await;
}

#[tokio::test]
async fn a_rest_that_nobody_reads_is_given_up() {
    in_rounds(async {
        let (one, mut other, mut bytes) = with_a_rest().await;
        drop(one);
        // A write fails when the other side is closed.
        while other.write(&[0; 1_000]).await.is_ok() {}
        assert!(other.read_exact(&mut bytes).await.is_err());
    })
    .await;
}

#[tokio::test]
async fn a_writer_waits_while_nobody_reads_and_fails_when_the_reader_goes() {
    in_rounds(async {
        let (mut one, other, _) = with_a_rest().await;
        tokio::spawn(async { drop(other) });
        assert_eq!(one.write(&[7]).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
    })
    .await;
}

#[tokio::test]
async fn writes_that_take_turns_in_a_round_keep_their_order() {
    in_rounds(async {
        let mut pairs = [unix(), unix()];
        join_a_round().await;
        for number in 0..10 {
            pairs[usize::from(number % 3 == 0)].0.write_u8(number).await.unwrap();
        }
        let [(_one, mut first), (_other, mut second)] = pairs;
        let (mut thirds, mut others) = ([0; 4], [0; 6]);
        second.read_exact(&mut thirds).await.unwrap();
        first.read_exact(&mut others).await.unwrap();
        assert_eq!((thirds, others), ([0, 3, 6, 9], [1, 2, 4, 5, 7, 8]));
    })
    .await;
}

#[tokio::test]
async fn a_socket_that_gets_the_key_of_another_gets_none_of_its_bytes() {
    in_rounds(async {
        let ((mut one, other), (mut third, mut fourth)) = (unix(), unix());
        join_a_round().await;
        one.write_all(b"old").await.unwrap();
        drop(one);
        let (mut new, mut its_peer) = unix();
        assert!(TABLE.with_borrow(|table| table.written == [0] && table.members.contains(0)));
        // With two sockets the round goes through the ring, which knows them by their keys.
        new.write_all(b"new!").await.unwrap();
        third.write_u8(3).await.unwrap();
        assert_eq!(its_peer.read_u32().await.unwrap().to_be_bytes(), *b"new!");
        assert_eq!(fourth.read_u8().await.unwrap(), 3);
        assert_eq!(read_all(other).await, b"old");
    })
    .await;
}

#[tokio::test]
async fn a_reset_that_a_round_meets_reaches_the_owner() {
    hold_rounds();
    let (mut tasks, mut others) = (JoinSet::new(), Vec::new());
    for _ in 0..10 {
        let (one, other) = tcp().await;
        sockopt::set_socket_linger(&other, Some(Duration::ZERO)).unwrap();
        others.push(other);
        let mut one = Socket::of_tcp(one).unwrap();
        tasks.spawn(async move { one.read(&mut [0]).await.unwrap_err().kind() });
    }
    tokio::task::yield_now().await;
    drop(others);
    let kinds = timeout(HANG, tasks.join_all()).await.unwrap();
    assert_eq!(kinds, [ErrorKind::ConnectionReset; 10]);
    assert!(ring::was_used());
}

/// Its bell rings for reading and for writing.
#[tokio::test]
async fn a_socket_that_rings_twice_is_read_once_in_a_round() {
    in_rounds(async {
        let (mut one, mut other) = unix();
        let bytes = Vec::from_iter((0..=250).cycle().take(4_000));
        other.write_all(&bytes).await.unwrap();
        drop(other);
        (0..10).for_each(|_| bell::with(0, |bell| bell.waker().wake_by_ref()));
        tokio::task::yield_now().await;
        assert_eq!(TABLE.with_borrow(|table| table.read.clone()), [0]);
        assert_eq!(one.read_u8().await.unwrap(), 0);
        assert!(read_all(one).await == bytes[1..]);
    })
    .await;
}

/// The test has a thread of its own.
#[test]
fn short_slices_leave_the_priority_alone() {
    rustix::process::setpriority_process(None, 19).unwrap();
    crate::ask_for_short_slices().unwrap();
    assert_eq!(rustix::process::getpriority_process(None).unwrap(), 19);
    // Linux shows slices from 6.6 on, and takes wishes from 6.12 on.
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release
        .split(['.', '-'])
        .take(2)
        .map(|part| part.trim().parse::<u32>().unwrap());
    let is_old = version.lt([6, 12]);
    let shown = std::fs::read_to_string("/proc/thread-self/sched").unwrap_or_default();
    let slice = shown.lines().find(|line| line.starts_with("se.slice"));
    assert!(
        is_old || slice.is_none_or(|line| line.ends_with(" 100000")),
        "{slice:?}"
    );
}
