//! What every storage must do, whatever it lies on.

fn path(path: &str) -> String {
    path.to_owned()
}

macro_rules! refused {
    ($driver:expr, $op:expr, $kind:ident) => {
        match $driver.fails($op) {
            StorageError::$kind { .. } => {}
            other => panic!("{other:?} instead of {}", stringify!($kind)),
        }
    };
}

mod contents;
mod lifetimes;
mod names;

pub(crate) use contents::*;
pub(crate) use lifetimes::*;
pub(crate) use names::*;
