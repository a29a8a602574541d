//! What operators read, a page for each subject. GitHub shows the files, and `ferrokeeper help <page>` prints them where
//! the server runs. `compat-tests/operations/handbook` runs the examples that are marked `sh run`.

/// Of two definitions of a link the first one counts: here it leads to a module, in a page to the file beside it.
macro_rules! links {
    () => {
        "[containers]: crate::handbook::containers\n\
         [migration]: crate::handbook::migration\n\
         [monitoring]: crate::handbook::monitoring\n\
         [operations]: crate::handbook::operations\n\
         [tools]: crate::handbook::tools\n\n"
    };
}

/// A module for each page, so that `cargo doc` has it, and the list of them.
macro_rules! pages {
    ($($name:ident)*) => {
        $(
            #[doc = links!()]
            #[doc = include_str!(concat!(stringify!($name), ".md"))]
            pub mod $name {}
        )*

        const PAGES: &[(&str, &str)] = &[
            $((stringify!($name), include_str!(concat!(stringify!($name), ".md"))),)*
        ];
    };
}

pages!(compatibility migration operations security containers monitoring tools performance);

pub fn names() -> Vec<&'static str> {
    PAGES.iter().map(|(name, _)| *name).collect()
}

/// The page for a terminal: examples are indented, and links are the names of pages.
pub fn page(name: &str) -> Option<String> {
    let (_, markdown) = PAGES.iter().find(|(known, _)| *known == name)?;
    let mut text = String::new();
    let mut is_example = false;
    for line in markdown.lines() {
        let is_link = line.starts_with('[') && line.contains("]: ");
        match line {
            _ if line.starts_with("```") => is_example = !is_example,
            _ if is_example => text.extend(["    ", line, "\n"]),
            _ if is_link => {}
            _ => text.extend([line, "\n"]),
        }
    }
    text.truncate(text.trim_end().len());
    Some(text)
}
