//! What a statement's names mean in the client's session. `synapse.meanings` answers.

mod changed;

use std::collections::{BTreeSet, HashMap};

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;
use serde::Deserialize;
use synapse_shard_sql::tree::{function_name, nodes};
use synapse_shard_sql::{KeyType, Obstacle, literal, quoted};

use crate::expand::is_constant;
use crate::options::explained;
use crate::refusal::{Refusal, Result, require};
use crate::text::{inner, parse};

/// Beginnings of the names of PostgreSQL's stable functions that each server answers in its own way.
const OF_ONE_SERVER: [&str; 14] = [
    "pg_",
    "txid_",
    "inet_server_",
    "inet_client_",
    "has_",
    "to_reg",
    "statement_timestamp",
    "version",
    "current_query",
    "format_type",
    "obj_description",
    "col_description",
    "shobj_description",
    "row_security_active",
];

type Name = (Option<String>, String);

/// The names of a statement, and of its views.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    relations: BTreeSet<Name>,
    functions: BTreeSet<String>,
    /// The prepared statement that an `EXECUTE` names.
    prepared: Option<String>,
    trial: Option<String>,
}

/// What the [`Wanted`] names mean.
#[derive(Debug, Default)]
pub struct Facts {
    relations: HashMap<Name, RelationFacts>,
    functions: HashMap<String, Function>,
    /// The text that has prepared that statement, and the types of its parameters.
    pub(crate) prepared: Option<(String, Vec<String>)>,
    /// Whether the transaction has changed names or code.
    pub(crate) are_changed: bool,
    /// If so, the functions that may have a query.
    functions_in_doubt: Vec<String>,
}

#[derive(Deserialize)]
struct Answer {
    relations: Vec<Option<RelationFacts>>,
    functions: HashMap<String, Function>,
    prepared: Option<(String, Vec<String>)>,
    array_nulls: bool,
    #[serde(default)]
    functions_in_doubt: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RelationFacts {
    pub(crate) schema: String,
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) storage: Storage,
    pub(crate) columns: Vec<Attribute>,
    pub(crate) is_partitioned: bool,
    #[serde(default)]
    pub(crate) has_row_security: bool,
    /// Whether the role may update one of its columns. The schema of 0.2.0 does not say.
    #[serde(default)]
    pub(crate) may_update: Option<bool>,
    /// Of a materialised view that is to be refreshed: its query, and whether the role is its owner.
    #[serde(default)]
    pub(crate) query: Option<String>,
    #[serde(default)]
    pub(crate) is_own: bool,
    /// With [`Facts::are_changed`]: code with a query that runs when it is read, and when it is written.
    #[serde(default)]
    read_by: Option<String>,
    #[serde(default)]
    written_by: Option<String>,
    /// And the columns that sequences fill.
    #[serde(default)]
    numbered: Vec<String>,
}

/// The distribution of a relation in the client's session, or the text of a view.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Storage {
    /// PostgreSQL's own. The final query reads it where it runs.
    Catalog,
    Main,
    Reference,
    #[serde(alias = "loosely_sharded")]
    Sharded {
        key: String,
        key_type: KeyType,
        #[serde(default)]
        is_nullable: bool,
        /// A child has one, and its key is the foreign key that it follows.
        #[serde(default)]
        guard: Option<String>,
    },
    Tenant {
        shard: u8,
    },
    /// A view is transparent if its text shows this role the same rows.
    View {
        text: String,
        is_transparent: bool,
    },
}

#[derive(Debug, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) of_type: String,
    pub(crate) is_in_primary_key: bool,
    /// Of the unique key that identifies the rows of a table without a primary one.
    #[serde(default)]
    pub(crate) is_in_unique_key: bool,
    pub(crate) is_generated: bool,
}

/// All functions of one name, in any schema.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Function {
    pub(crate) aggregates: Aggregates,
    pub(crate) is_volatile: bool,
    pub(crate) returns_set: bool,
    /// Whether each gives one column without a name of its own.
    pub(crate) is_scalar: bool,
    /// Whether all are PostgreSQL's own, or an extension's aggregates of the same name.
    pub(crate) is_standard: bool,
}

/// How many of them are aggregates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Aggregates {
    #[default]
    None,
    Some,
    All,
}

fn name_of(relation: &RangeVar) -> Name {
    let name = relation.relname().unwrap_or_default();
    (relation.schemaname().map(String::from), name.to_owned())
}

impl Wanted {
    /// The names of a statement.
    ///
    /// # Errors
    /// If the statement is too deep, or the grammar does not read it.
    pub fn of(sql: &str) -> Result<Self> {
        let mut wanted = Wanted::default();
        wanted.add(sql)?;
        Ok(wanted)
    }

    /// Adds the names within views and prepared statements. Returns whether the server has to be asked again.
    ///
    /// # Errors
    /// If such a text is too deep, or the grammar does not read it.
    pub fn grow(&mut self, facts: &Facts) -> Result<bool> {
        let before = (self.relations.len(), self.functions.len());
        for relation in facts.relations.values() {
            if let Storage::View { text, .. } = &relation.storage {
                self.add(text)?;
            }
            relation.query.iter().try_for_each(|text| self.add(text))?;
        }
        facts.prepared.iter().try_for_each(|(text, _)| self.add(text))?;
        Ok(before != (self.relations.len(), self.functions.len()))
    }

    fn add(&mut self, sql: &str) -> Result<()> {
        for mut statement in parse(sql)?.stmts() {
            if let Node::ExplainStmt(explain) = statement {
                statement = explain.query();
            }
            if let (Node::ExecuteStmt(execute), None) = (statement, &self.prepared) {
                self.prepared = execute.name().map(String::from);
                if execute.params().iter().all(is_constant) {
                    self.trial = Some(format!("EXPLAIN {}", explained(sql)?.1));
                }
            }
            for node in nodes(inner(statement), |_| true) {
                match node {
                    Node::RangeVar(relation) => drop(self.relations.insert(name_of(relation))),
                    Node::FuncCall(call) => drop(self.functions.insert(function_name(call).to_owned())),
                    // `(value).f` can mean `f(value)`.
                    Node::A_Indirection(value) => {
                        let fields = value.indirection().iter().filter_map(Node::as_str);
                        self.functions.extend(fields.map(String::from));
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// A statement that fails as the client's `EXECUTE` would. A server checks the name and the arguments only when it runs one.
    #[must_use]
    pub fn trial(&self) -> Option<&str> {
        self.trial.as_deref()
    }

    /// The query whose one value goes to [`Wanted::hear`]. A view's owner may use a schema that this role may not.
    #[must_use]
    pub fn query(&self) -> String {
        let find = |(schema, name): &Name| match schema.as_deref() {
            None => format!("pg_catalog.to_regclass({})", literal(&quoted(name))),
            Some("pg_temp") => format!(
                "pg_catalog.to_regclass({})",
                literal(&format!("pg_temp.{}", quoted(name)))
            ),
            Some(schema) => format!("synapse.relation_named({}, {})", literal(schema), literal(name)),
        };
        format!(
            "SELECT synapse.meanings(ARRAY[{}]::pg_catalog.regclass[], ARRAY[{}]::pg_catalog.name[], {}, current_user)",
            Vec::from_iter(self.relations.iter().map(find)).join(", "),
            Vec::from_iter(self.functions.iter().map(|name| literal(name))).join(", "),
            self.prepared.as_deref().map_or("NULL".to_owned(), literal)
        )
    }

    /// Reads the answer.
    ///
    /// # Errors
    /// If the bytes are no such answer, or the session has a setting under which rows cannot travel.
    pub fn hear(&self, answer: &[u8]) -> Result<Facts> {
        let unread = |_| Refusal::new("the statement needs several cells, and has names outside of ASCII");
        let answer: Answer =
            serde_json::from_slice(answer).map_err(|error| unread(error).hint("Use the client encoding UTF8."))?;
        require(
            answer.array_nulls,
            "the statement needs several cells, and array_nulls is off",
        )
        .map_err(|refusal| refusal.hint("SET array_nulls = on."))?;
        let relations = self.relations.iter().cloned().zip(answer.relations);
        Ok(Facts {
            relations: relations
                .filter_map(|(name, relation)| Some((name, relation?)))
                .collect(),
            functions: answer.functions,
            prepared: answer.prepared,
            are_changed: answer.functions_in_doubt.is_some(),
            functions_in_doubt: answer.functions_in_doubt.unwrap_or_default(),
        })
    }
}

impl Facts {
    pub(crate) fn relation(&self, relation: &RangeVar) -> Result<&RelationFacts> {
        let name = name_of(relation);
        let missing = || Obstacle::Ambiguous(name.1.clone()).into();
        self.relations.get(&name).ok_or_else(missing)
    }

    /// A name without a function is a cast.
    pub(crate) fn function(&self, name: &str) -> Function {
        self.functions.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn is_of_one_server(&self, name: &str) -> bool {
        self.function(name).is_standard && OF_ONE_SERVER.iter().any(|start| name.starts_with(start))
    }
}

impl RelationFacts {
    /// Whether several cells have rows of it.
    pub(crate) fn is_divided(&self) -> bool {
        matches!(self.storage, Storage::Sharded { .. } | Storage::Reference)
    }

    /// Whether only this session has it.
    pub(crate) fn is_temporary(&self) -> bool {
        self.schema.starts_with("pg_temp_")
    }

    /// The places of the columns that identify a row among those of all cells. None if it has no key, or one may be NULL.
    pub(crate) fn key_columns(&self) -> Vec<usize> {
        let is_in_key = |column: &Attribute| column.is_in_primary_key || column.is_in_unique_key;
        let is_shard_key =
            |column: &Attribute| matches!(&self.storage, Storage::Sharded { key, .. } if *key == column.name);
        let has_key =
            self.columns.iter().any(is_in_key) && !matches!(self.storage, Storage::Sharded { is_nullable: true, .. });
        let counts = |at: &usize| has_key && (is_in_key(&self.columns[*at]) || is_shard_key(&self.columns[*at]));
        (0..self.columns.len()).filter(counts).collect()
    }

    /// For a child: the shard of a row with this value in its foreign key. `is_stored` says whether the table has that row.
    pub(crate) fn parent_shard(&self, value: &str, is_stored: bool) -> Option<String> {
        let Storage::Sharded {
            key_type,
            guard: Some(guard),
            ..
        } = &self.storage
        else {
            return None;
        };
        let function = quoted(&format!("{guard}_shard"));
        Some(format!(
            "synapse.{function}(CAST({value} AS {}), {is_stored})",
            key_type.sql()
        ))
    }

    pub(crate) fn sql(&self) -> String {
        format!("{}.{}", quoted(&self.schema), quoted(&self.name))
    }
}
