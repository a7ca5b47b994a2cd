/// How much a test does: `usual` in `make test-all`, and `full` in the soak targets, which set `SYNAPSE_FULL_VOLUME`.
///
/// Both must reach the same kinds of cases. Only the numbers of rows, rounds and seeds differ, and the pace of a load.
pub fn volume<T>(usual: T, full: T) -> T {
    if std::env::var_os("SYNAPSE_FULL_VOLUME").is_some() {
        full
    } else {
        usual
    }
}
