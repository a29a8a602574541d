//! What the commands that work on files share: which files are meant (`locate`), and which point in
//! their history (`moment`); as which user to open them (`owner`); how to read them (`data`); and
//! how to change them (`confirmation`, `staging`, `install`, `members`).

pub(super) mod confirmation;
pub(crate) mod data;
pub(super) mod install;
pub(crate) mod locate;
pub(super) mod members;
pub(super) mod moment;
pub mod owner;
pub(super) mod staging;
