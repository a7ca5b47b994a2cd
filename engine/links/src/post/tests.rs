//! Over real links on loopback.

use std::net::{Ipv4Addr, SocketAddr};

use synapse_engine_identity::Incarnation;
use synapse_engine_transport::{
    Accepted, Acceptor, Endpoint, FromReceiver, FromSender, Hello, IncomingLink, Keys, Options, OutgoingLink,
    PROTOCOLS, TlsFiles, cert,
};
use tokio_util::sync::CancellationToken;

use super::*;

fn origin(name: &str) -> Origin {
    Origin {
        node: name.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn endpoint(ca: &std::path::Path, name: &str, shutdown: &CancellationToken) -> Endpoint {
    let own = ca.join(name);
    cert::issue(ca, &own, name.parse().unwrap(), &[], cert::ValidFor::NODE).unwrap();
    let files = TlsFiles {
        ca: ca.join(cert::CA_CERTIFICATE),
        certificate: own.join(cert::NODE_CERTIFICATE),
        key: own.join(cert::NODE_KEY),
    };
    let hello = Hello {
        software: "test".to_owned(),
        protocols: PROTOCOLS,
        cell: synapse_engine_identity::CellName::MAIN,
        cluster: "c".parse().unwrap(),
        node: name.parse().unwrap(),
        incarnation: Incarnation(1),
        pg_major: 15,
    };
    let keys = Arc::new(Keys::load(Some(files), cert::Issued::at(own)).unwrap());
    Endpoint::new(hello, keys, Options::default(), shutdown.clone()).unwrap()
}

/// Answers each question with its length and its first byte, and keeps notices.
#[derive(Default)]
struct Echo {
    heard: Mutex<Vec<(Origin, Vec<u8>)>>,
}

impl Addressee for Echo {
    fn answer(self: Arc<Self>, _: Origin, question: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move { format!("{} {:?}", question.len(), question.first()).into_bytes() })
    }

    fn answer_applicant(self: Arc<Self>, _: Option<Holder>, application: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move { application })
    }

    fn hear(&self, from: Origin, notice: &[u8]) {
        self.heard.lock().unwrap().push((from, notice.to_vec()));
    }
}

/// Never answers.
struct Silent;

impl Addressee for Silent {
    fn answer(self: Arc<Self>, _: Origin, _: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(std::future::pending())
    }

    fn answer_applicant(self: Arc<Self>, _: Option<Holder>, _application: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(std::future::pending())
    }

    fn hear(&self, _: Origin, _: &[u8]) {}
}

struct Pair {
    posts: [Arc<Post>; 2],
    shutdown: CancellationToken,
    tasks: [tokio::task::JoinHandle<()>; 2],
}

async fn dialler(post: Arc<Post>, mut link: OutgoingLink) {
    let mut linked = post.link(&link.peer, Way::Dialled(link.receiver.clone())).unwrap();
    while let Ok(event) = link.events.recv().await {
        if let FromSender::Ack(payload) = event {
            linked.take(&payload).unwrap();
        }
    }
}

async fn acceptor(post: Arc<Post>, mut link: IncomingLink) {
    let mut linked = post.link(&link.peer, Way::Accepted(link.sender.clone())).unwrap();
    while let Ok(event) = link.events.recv().await {
        if let FromReceiver::Ack(payload) = event {
            linked.take(&payload).unwrap();
        }
    }
}

/// Two nodes with one link: n2 has dialled n1.
async fn pair(addressee: Weak<dyn Addressee>) -> Pair {
    let ca = tempfile::tempdir().unwrap();
    cert::init_ca(ca.path(), &"c".parse().unwrap(), cert::ValidFor::AUTHORITY).unwrap();
    let shutdown = CancellationToken::new();
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut listening = Acceptor::bind(anywhere, endpoint(ca.path(), "n1", &shutdown))
        .await
        .unwrap();
    let address = listening.address().unwrap();
    let dialling = endpoint(ca.path(), "n2", &shutdown);
    let (dialled, accepted) = tokio::join!(dialling.dial(address), listening.accept());
    let Ok(Some(Accepted::Link(accepted))) = accepted else {
        panic!("refused")
    };
    let posts = [Post::new(Weak::clone(&addressee)), Post::new(addressee)];
    let tasks = [
        tokio::spawn(acceptor(Arc::clone(&posts[0]), *accepted)),
        tokio::spawn(dialler(Arc::clone(&posts[1]), dialled.unwrap())),
    ];
    let linked = |post: &Arc<Post>| post.ways().len() == 1;
    while !posts.iter().all(linked) {
        tokio::task::yield_now().await;
    }
    Pair { posts, shutdown, tasks }
}

#[tokio::test]
async fn one_link_carries_questions_of_both_nodes() {
    let echo: Arc<Echo> = Arc::default();
    let pair = pair(Arc::downgrade(&echo) as _).await;
    for (post, peer) in pair.posts.iter().zip(["n2", "n1"]) {
        for length in [0, 1, PART, PART + 1, 300_000] {
            let answer = post.ask(origin(peer), &vec![7; length]).await.unwrap();
            let first = (length > 0).then_some(7u8);
            assert_eq!(String::from_utf8(answer).unwrap(), format!("{length} {first:?}"));
        }
    }
    pair.posts[0].tell(origin("n2").node, b"alive").await;
    while echo.heard.lock().unwrap().is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(*echo.heard.lock().unwrap(), [(origin("n1"), b"alive".to_vec())]);
}

#[tokio::test]
async fn whoever_waits_learns_that_the_link_has_ended() {
    let silent: Arc<Silent> = Arc::new(Silent);
    let pair = pair(Arc::downgrade(&silent) as _).await;
    let [n1, n2] = pair.posts;
    let asking = tokio::spawn({
        let n2 = Arc::clone(&n2);
        async move { n2.ask(origin("n1"), &[1]).await }
    });
    while n2.waiting().is_empty() {
        tokio::task::yield_now().await;
    }
    pair.shutdown.cancel();
    assert_eq!(
        asking.await.unwrap().unwrap_err().to_string(),
        "the link to n1:1 has ended"
    );
    for task in pair.tasks {
        task.await.unwrap();
    }
    assert_eq!(
        n1.ask(origin("n2"), &[1]).await.unwrap_err().to_string(),
        "there is no link to n2:1"
    );
    assert!(n1.waiting().is_empty() && n2.waiting().is_empty());
}
