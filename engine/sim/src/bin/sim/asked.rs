//! The command line.

use synapse_engine_sim::Options;

pub(crate) struct Asked {
    pub(crate) seeds: u64,
    pub(crate) from: u64,
    pub(crate) options: Options,
    pub(crate) mutant: Option<String>,
    pub(crate) world: World,
}

pub(crate) enum World {
    Rows,
    Schema,
    Failover,
    Cells,
}

pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Result<Asked, String> {
    let mut asked = Asked {
        seeds: 1_000,
        from: 1,
        options: Options::default(),
        mutant: None,
        world: World::Rows,
    };
    while let Some(word) = words.next() {
        if asked
            .options
            .flag(&word, &mut words)
            .map_err(|error| error.to_string())?
        {
            continue;
        }
        let mut number = || -> Result<u64, String> {
            let text = words.next().ok_or_else(|| format!("{word} wants a number"))?;
            text.parse().map_err(|_| format!("{word} wants a number, not {text:?}"))
        };
        match word.as_str() {
            "--seeds" => asked.seeds = number()?,
            "--from" => asked.from = number()?,
            "--schema" => asked.world = World::Schema,
            "--failover" => asked.world = World::Failover,
            "--cells" | "--moves" | "--commits" => asked.world = World::Cells,
            "--trace" => asked.options.trace = true,
            "--mutant" => asked.mutant = Some(words.next().ok_or("--mutant wants a name, or all")?),
            other => return Err(format!("unknown argument {other:?}")),
        }
    }
    Ok(asked)
}
