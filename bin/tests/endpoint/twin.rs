//! A client of the endpoint beside one of a server's own port. Both get the same messages, and must get the same answers.

use crate::cluster::Cluster;
use crate::raw::Raw;

pub(crate) struct Twin {
    pub(crate) direct: Raw,
    pub(crate) pooled: Raw,
}

impl Twin {
    /// The answer of both, or how they differ.
    pub(crate) async fn run(&mut self, script: &str) -> Result<String, String> {
        let (wanted, got) = (self.direct.run(script).await, self.pooled.run(script).await);
        if wanted == got {
            return Ok(got);
        }
        Err(format!(
            "{script:.200}\n  direct:   {wanted}\n  endpoint: {got} {:?}",
            self.pooled.error
        ))
    }
}

impl Cluster {
    pub(crate) async fn twin(&self, parameters: &[(&str, &str)]) -> Result<Twin, String> {
        Ok(Twin {
            direct: Raw::connect(self.node("n1").postgres_port, parameters).await,
            pooled: Raw::try_connect(self.port("n1"), parameters).await?,
        })
    }

    /// Plays each paragraph with new clients on new server connections. Returns those that differ.
    ///
    /// A line is a client's letter, and then `+ name=value|…` to connect, `: SQL`, or `> messages` as [`Raw::send`] takes them.
    /// The answer has what follows ` => `, so that a case cannot pass by failing on both sides.
    pub(crate) async fn differences(&self, transcript: &str) -> Vec<String> {
        let mut differences = Vec::new();
        for case in transcript.split("\n\n") {
            self.console("n1", "RECONNECT").await;
            let title = case.lines().next().unwrap();
            differences.extend(self.play(case).await.err().map(|how| format!("{title}: {how}")));
        }
        differences
    }

    async fn play(&self, case: &str) -> Result<(), String> {
        let mut clients = std::collections::BTreeMap::new();
        for line in case.lines().filter(|line| !line.starts_with('#')) {
            let (line, wanted) = line.split_once(" => ").unwrap_or((line, ""));
            let (name, kind, rest) = (&line[..1], &line[1..3], &line[3..]);
            if kind == "+ " || !clients.contains_key(name) {
                let parameters = rest
                    .split('|')
                    .filter_map(|it| it.split_once('=').filter(|_| kind == "+ "));
                clients.remove(name);
                clients.insert(name, self.twin(&Vec::from_iter(parameters)).await?);
            }
            let script = match kind {
                ": " => format!("Q {rest}"),
                "> " => rest.to_owned(),
                _ => continue,
            };
            let twin = clients.get_mut(name).unwrap();
            twin.direct.error.clear();
            let answer = twin.run(&script).await?;
            let is_meant = answer.contains(wanted) && (twin.direct.error.is_empty() || !wanted.is_empty());
            assert!(is_meant, "{line:.200}: {answer} {}", twin.direct.error);
        }
        Ok(())
    }
}
