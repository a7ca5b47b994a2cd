use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, RngCore, SeedableRng};
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::{Socket, ring};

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

#[tokio::test]
async fn the_rest_is_sent_after_the_owner_has_gone() {
    let (mut one, mut other) = unix();
    let count = one.write(&[7; 100_000]).await.unwrap();
    assert!(count > 60_000, "more than the kernel's buffer");
    drop(one);
    let mut all = Vec::new();
    timeout(HANG, other.read_to_end(&mut all)).await.unwrap().unwrap();
    assert_eq!(all, vec![7; count]);
}

#[tokio::test]
async fn a_rest_that_nobody_reads_is_given_up() {
    let (mut one, mut other) = unix();
    let count = one.write(&[7; 100_000]).await.unwrap();
    drop(one);
    // A write fails when the other side is closed.
    let closed = async { while other.write(&[0; 1_000]).await.is_ok() {} };
    timeout(HANG, closed).await.unwrap();
    assert!(other.read_exact(&mut vec![0; count]).await.is_err());
}

#[tokio::test]
async fn a_writer_waits_while_nobody_reads_and_fails_when_the_reader_goes() {
    let (mut one, other) = unix();
    let writer = tokio::spawn(async move {
        let mut count = 0;
        while let Ok(more) = one.write(&[7; 1_000]).await {
            count += more;
            assert!(count < 100_000, "the outbox is bounded");
        }
    });
    tokio::task::yield_now().await;
    drop(other);
    timeout(HANG, writer).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_reset_that_a_round_meets_reaches_the_owner() {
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
    assert_eq!(kinds, [std::io::ErrorKind::ConnectionReset; 10]);
    assert!(ring::was_used());
}

/// An owner that reads by itself has the bell ring again before the round has begun.
#[tokio::test]
async fn a_socket_that_rings_again_is_in_its_round_once() {
    let (mut one, mut other) = unix();
    other.write_u8(7).await.unwrap();
    one.0.socket.readable().await.unwrap().retain_ready();
    (0..10).for_each(|_| one.0.doorbell.wake_by_ref());
    tokio::task::yield_now().await;
    assert!(!one.0.inbox().is_empty());
    assert_eq!(one.read_u8().await.unwrap(), 7);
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
