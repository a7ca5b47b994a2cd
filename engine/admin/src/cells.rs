//! What a server needs to be in one of several cells. It gets that now, so that a later cell costs no second restart.

use postgres_protocol::escape::escape_literal;
use synapse_engine_context::computing::{Computing, refusal};
use synapse_engine_setup::Finding;

use crate::{Origin, Provision};

const PREPARED: &str = "max_prepared_transactions";
/// A standby stops its replay when its primary has a higher limit than it has itself.
const HAS_STANDBYS: &str = "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name !~ '^synapse') \
    OR EXISTS (SELECT FROM pg_stat_replication WHERE application_name !~ '^synapsed' \
                  AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE active))";

impl Provision {
    pub(crate) async fn judge_for_cells(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let own = self.config.node.cell;
        if let Some(cell) = self.wanted.cell.filter(|cell| *cell != own) {
            self.plan.findings.push(Finding::unmet(format!(
                "the token is for the cell {cell}, and [node] cell is {own}; hint: leave that key out, or get another token"
            )));
        }
        self.judge_limits(origin).await?;
        self.judge_defaults(origin).await
    }

    /// Only a node of a cluster with several cells is restarted for these limits alone.
    async fn judge_limits(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let (client, is_main) = (&self.server.client, self.config.node.cell.is_main());
        let rows = client.query(include_str!("cells.sql"), &[]).await?;
        let low = Vec::from_iter(rows.iter().map(|row| (row.get::<_, &str>(0), row.get::<_, i64>(1))));
        let has_cells = matches!(origin, Origin::Member { outline, .. } if outline.has_cells || !is_main);
        let must = has_cells && low.iter().any(|(name, _)| *name == PREPARED);
        if low.is_empty() || self.config.endpoint.is_none() || !(must || self.plan.restart) {
            return Ok(());
        }
        if !must && client.query_one(HAS_STANDBYS, &[]).await?.get(0) {
            let names = Vec::from_iter(low.iter().map(|(name, value)| format!("{name} = {value}"))).join(", ");
            self.plan.findings.push(Finding::warning(format!(
                "a second cell will need another restart, because a standby stops at limits above its own; hint: to spare it, set these on the standbys first, and then here: {names}"
            )));
            return Ok(());
        }
        for (name, value) in low {
            let begin = format!("ALTER SYSTEM SET {name} = ");
            self.statements.retain(|it| !it.starts_with(&begin));
            self.statements.push(format!("{begin}{value};"));
        }
        self.plan.restart = true;
        Ok(())
    }

    /// The server of a further cell gets the time zone and the other defaults of the member that has admitted it.
    async fn judge_defaults(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let theirs = origin.outline().and_then(|it| it.computing.as_ref());
        let Some(theirs) = theirs.filter(|_| !self.config.node.cell.is_main()) else {
            return Ok(());
        };
        let database = self.server.client.query_one("SELECT current_database()::text", &[]);
        let admin = self
            .wanted
            .admin
            .clone()
            .with_database(database.await?.get::<_, &str>(0));
        let others: Vec<String> = self.server.facts.get("other_databases");
        let is_shared = !others.is_empty() || self.server.other_clusters() > 0;
        for (name, value) in Computing::read(&admin).await?.defaults_from(theirs) {
            let obstacle = match is_shared {
                true => Some("it would change the other databases of this server".to_owned()),
                false => refusal(&admin, &name, &value).await?,
            };
            match obstacle {
                None => self.statements.push(statement(&name, &value)),
                Some(why) => self.plan.findings.push(Finding::warning(format!(
                    "{name} stays as it is, and `cell add` will ask for '{value}', as the cluster has it: {why}"
                ))),
            }
        }
        Ok(())
    }
}

fn statement(name: &str, value: &str) -> String {
    let values = match name {
        // One text would be the name of one schema.
        "search_path" => schemas(value),
        _ => vec![value.to_owned()],
    };
    let values = Vec::from_iter(values.iter().map(|it| escape_literal(it)));
    format!("ALTER SYSTEM SET {name} = {};", values.join(", "))
}

/// As `SplitIdentifierString` in PostgreSQL's `varlena.c` reads a path.
fn schemas(path: &str) -> Vec<String> {
    let mut is_quoted = false;
    let names = path.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    });
    let read = |name: &str| match name.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => name.to_ascii_lowercase(),
    };
    names.map(str::trim).map(read).collect()
}

#[cfg(test)]
mod tests;
