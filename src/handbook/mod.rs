//! The operator's handbook, one page per topic. GitHub renders the files, and `ferrokeeper help <page>` prints them on
//! the server's machine. `compat-tests/operations/handbook` runs the examples marked `sh run`.

/// The first definition of a Markdown link wins. These make rustdoc link to modules, while each page's own definitions
/// link to sibling files.
macro_rules! links {
    () => {
        "[containers]: crate::handbook::containers\n\
         [migration]: crate::handbook::migration\n\
         [monitoring]: crate::handbook::monitoring\n\
         [operations]: crate::handbook::operations\n\
         [recovery]: crate::handbook::recovery\n\
         [tools]: crate::handbook::tools\n\n"
    };
}

/// Defines a module per page, for `cargo doc`, and the list of pages.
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

pages!(compatibility migration operations recovery security containers monitoring tools settings performance);

pub fn names() -> Vec<&'static str> {
    PAGES.iter().map(|(name, _)| *name).collect()
}

/// Renders a page for the terminal: indents examples and drops link definitions, which leaves page names.
pub fn page(name: &str) -> Option<String> {
    let (_, markdown) = PAGES.iter().find(|(known, _)| *known == name)?;
    let mut text = String::new();
    let mut is_example = false;
    for line in markdown.lines() {
        let is_link = line.starts_with('[') && line.contains("]: ");
        match line {
            _ if line.starts_with("```") => is_example = !is_example,
            _ if is_example => text.extend(["    ", line, "\n"]),
            _ if is_link || line.starts_with("<!--") => {}
            _ => text.extend([line, "\n"]),
        }
    }
    text.truncate(text.trim_end().len());
    Some(text)
}
