use crate::configuration::Outside;
use crate::selection::{EMPTY, TEMPORARY, select};
use crate::session::{Cluster, Session};
use crate::{Error, selection};

/// The files of a running cluster. They change while they are listed; replay of the WAL makes up for that.
#[derive(Debug)]
pub(crate) struct Listing {
    /// Relative to the data directory, parents first.
    pub(crate) directories: Vec<String>,
    /// Sorted by path, without `pg_control`, which is read last.
    pub(crate) files: Vec<Listed>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) path: String,
    pub(crate) bytes: u64,
}

/// In a tablespace only the directory of this version belongs to the cluster. A file that vanishes before
/// `pg_stat_file` looks at it has NULL in its columns, and is left out.
const TREE: &str = "
WITH RECURSIVE tree (path, bytes, directory) AS (
    SELECT name, size, isdir
    FROM pg_ls_dir('.', true, false) AS name, pg_stat_file(name, true)
    WHERE NOT starts_with(name, $2)
  UNION ALL
    SELECT tree.path || '/' || name, size, isdir
    FROM tree, pg_ls_dir(tree.path, true, false) AS name, pg_stat_file(tree.path || '/' || name, true)
    WHERE tree.directory AND tree.path <> ALL ($1)
      AND NOT starts_with(name, $2) AND (tree.path !~ '^pg_tblspc/[0-9]+$' OR name = $3)
)
SELECT path, bytes, directory FROM tree WHERE directory IS NOT NULL";

impl Listing {
    pub(crate) async fn read(session: &Session, cluster: &Cluster) -> Result<Listing, Error> {
        let empty: &[&str] = &EMPTY;
        let rows = session
            .client
            .query(TREE, &[&empty, &TEMPORARY, &cluster.tablespace_directory])
            .await;
        let rows = rows.map_err(Error::server("list its files"))?;
        let (mut directories, mut files) = (Vec::new(), Vec::new());
        for row in &rows {
            let path: String = row.get(0);
            if row.get(2) {
                directories.push(path);
            } else if path != selection::CONTROL {
                let bytes: i64 = row.get(1);
                files.push(Listed {
                    path,
                    bytes: bytes.unsigned_abs(),
                });
            }
        }
        // The server does not start without them.
        directories.push("pg_wal/archive_status".to_owned());
        if cluster.version >= 170_000 {
            directories.push("pg_wal/summaries".to_owned());
        }
        directories.sort_unstable();
        let mut files = select(files, |file| &file.path);
        files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(Listing { directories, files })
    }

    /// The server does not use a file in its data directory that has the name of one outside. A restored server would.
    pub(crate) fn without(mut self, outside: &[Outside]) -> Listing {
        self.files.retain(|file| outside.iter().all(|it| it.path != file.path));
        self
    }
}
