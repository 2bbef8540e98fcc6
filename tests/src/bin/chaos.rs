//! `chaos`: real processes under real faults, and clients whose histories are judged.
//!
//! ```text
//! chaos --scenario swarm --minutes 3 --seed 7
//! chaos --scenario all --record
//! ```
//!
//! Ends with 1 if a promise is broken; everything that was seen is in the folder that it names.

use std::process::ExitCode;

fn main() -> anyhow::Result<ExitCode> {
    if std::env::args().any(|it| it == "--help" || it == "-h") {
        println!("{}", highwater_tests::chaos::HELP);
        return Ok(ExitCode::SUCCESS);
    }
    let is_clean = highwater_tests::chaos::main(std::env::args().skip(1))?;
    Ok(if is_clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
