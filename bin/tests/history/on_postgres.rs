//! Rounds on real servers.

use crate::faults::disks;
use crate::paths::Paths;
use crate::round;
use crate::settings::Settings;

#[tokio::test(flavor = "multi_thread")]
async fn no_history_under_overlapping_faults_has_a_violation() {
    run(Settings::from_environment()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_in_two_cells_stay_whole_under_moves_and_faults_and_at_each_restore_point() {
    let settings = Settings::from_environment();
    // Six unoptimised nodes get through about 15 transactions a second on two slow cores. Beyond that, no writer keeps its lease.
    let rate = settings.rate.div_ceil(5);
    run(Settings {
        cells: 2,
        rate,
        ..settings
    })
    .await;
}

async fn run(settings: Settings) {
    if settings.has_disks() && !disks::are_private() {
        return disks::run_privately();
    }
    let (mut transactions, mut faults, mut paths) = (0, 0, Paths::default());
    for settings in settings.rounds() {
        println!("round: {settings}");
        let round = round::run(&settings).await;
        transactions += round.transactions;
        faults += round.faults;
        paths += round.paths;
        println!(
            "in all: {transactions} transactions, {faults} faults, {paths}, {} violations",
            round.violations
        );
        assert_eq!(round.violations, 0, "replay: {settings}");
    }
}
