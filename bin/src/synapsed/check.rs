use std::process::ExitCode;

use synapse_bin_console::Output;
use synapse_engine_node::{Checked, Config, Error, certificate_finding, check, endpoint_findings, store_misfit};
use synapse_engine_setup::{Finding, Level};

/// The longest fix that is printed in full. A longer one is the administrator's script, which has its own flag.
const LINES_MAX: usize = 40;

/// Lists the requirements that the server does not meet. Exit codes: 0 all met, 1 unmet, 2 configuration, 3 cannot
/// reach.
pub(crate) async fn run(config: &Config, output: Output) -> ExitCode {
    let mut checked = match check_all(config).await {
        Ok(checked) => checked,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(if matches!(error, Error::Refused(_)) { 2 } else { 3 });
        }
    };
    if let Some(archive) = &config.archive {
        let misfit = store_misfit(archive, &config.postgres.dsn).await;
        checked.findings.splice(..0, misfit.map(Finding::unmet));
    }
    let unmet = checked
        .findings
        .iter()
        .filter(|finding| finding.level == Level::Unmet)
        .count()
        + usize::from(checked.replication.is_some());
    match output {
        Output::Json => {
            let findings: Vec<_> = checked.findings.iter().map(as_json).collect();
            println!(
                "{}",
                serde_json::json!({ "unmet": unmet, "findings": findings, "replication": checked.replication })
            );
        }
        Output::Text => {
            for finding in &checked.findings {
                print(finding);
            }
            if let Some(why) = &checked.replication {
                println!("unmet    no replication connection: {why}");
            }
            match unmet {
                0 => println!("all requirements are met"),
                _ => println!("{unmet} requirements are not met"),
            }
        }
    }
    if unmet == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

async fn check_all(config: &Config) -> Result<Checked, Error> {
    let mut checked = check(config).await?;
    checked.findings.extend(endpoint_findings(config).await?);
    checked.findings.extend(certificate_finding(config));
    Ok(checked)
}

fn print(finding: &Finding) {
    let level = match finding.level {
        Level::Unmet => "unmet  ",
        Level::Warning => "warning",
    };
    println!("{level}  {}", finding.what);
    if let Some(fix) = &finding.fix {
        if fix.lines().count() > LINES_MAX {
            println!("         synapsed --config FILE --admin-script | psql …    (as superuser, in this database)");
            return;
        }
        // As a comment of SQL, so that the line can be pasted.
        println!("         {fix}    -- {}", restart(finding));
    }
}

fn restart(finding: &Finding) -> &'static str {
    match finding.restart {
        synapse_engine_setup::RestartNeeded::No => "no restart",
        synapse_engine_setup::RestartNeeded::Reload => "then: SELECT pg_reload_conf();",
        synapse_engine_setup::RestartNeeded::Restart => "then restart PostgreSQL",
    }
}

fn as_json(finding: &Finding) -> serde_json::Value {
    serde_json::json!({ "level": finding.level, "what": finding.what, "fix": finding.fix, "restart": restart(finding) })
}
