use clap::Args;
use synapse_wal_xlog::Record;

/// Which records are wanted; all of what is given must hold.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only records of this resource manager, by its name in pg_waldump; may be repeated
    #[arg(long = "rmgr", value_name = "NAME")]
    rmgrs: Vec<String>,
    /// Only records of this transaction
    #[arg(long)]
    xid: Option<u32>,
    /// Only records that change this relation: TABLESPACE/DATABASE/RELFILENODE
    #[arg(long, value_name = "T/D/R")]
    relation: Option<String>,
    /// Only records that change this block, of any relation or the one given
    #[arg(long)]
    block: Option<u32>,
}

impl Filter {
    pub(super) fn takes(&self, record: &Record<'_>) -> bool {
        // The name is only built if there is a filter for it: building it takes longer than everything else that is
        // done for a record.
        let by_rmgr = self.rmgrs.is_empty() || {
            let name = record.rmgr().to_string();
            self.rmgrs.iter().any(|wanted| wanted.eq_ignore_ascii_case(&name))
        };
        let by_block = (self.relation.is_none() && self.block.is_none())
            || record.block_refs().any(|named| {
                self.relation
                    .as_ref()
                    .is_none_or(|wanted| *wanted == named.relation.to_string())
                    && self.block.is_none_or(|wanted| wanted == named.block.0)
            });
        by_rmgr && by_block && self.xid.is_none_or(|wanted| wanted == record.xid().0)
    }
}
