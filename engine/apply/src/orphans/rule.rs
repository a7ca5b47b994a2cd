//! The rule for rows whose foreign key refers to a missing row, by the table that they are in.

use std::str::FromStr;

use strum::VariantArray;
use synapse_engine_context::error::Error;
use tokio_postgres::GenericClient;

/// The rule of a table with foreign keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, strum::Display, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Rule {
    /// The referenced row comes back as it was.
    #[default]
    RestoreParent,
    /// The referring rows are deleted, too.
    DeleteChild,
    /// The referring rows stay, and an operator is told.
    Report,
}

/// The text names no rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid rule for foreign keys {0:?}; expected restore-parent, delete-child or report")]
pub struct InvalidRule(String);

impl Rule {
    /// Its name in commands, logs and tables.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl FromStr for Rule {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Rule::VARIANTS.iter().copied().find(|rule| rule.name() == text.trim());
        found.ok_or_else(|| InvalidRule(text.chars().take(200).collect()))
    }
}

/// The rule that was set last for a table, as this node has it.
///
/// # Errors
/// When the server cannot be asked, or somebody wrote something else into `synapse.policies`.
pub async fn in_force(client: &impl GenericClient, schema: &str, table: &str) -> Result<Rule, Error> {
    let sql = "SELECT foreign_keys FROM synapse.policies \
               WHERE schema_name = $1 AND table_name = $2 AND foreign_keys IS NOT NULL ORDER BY epoch DESC LIMIT 1";
    let Some(row) = client.query_opt(sql, &[&schema, &table]).await? else {
        return Ok(Rule::default());
    };
    let text: String = row.try_get(0)?;
    text.parse()
        .map_err(|error: InvalidRule| Error::Refused(format!("synapse.policies for {schema}.{table}: {error}")))
}

#[cfg(test)]
mod tests;
