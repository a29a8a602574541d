//! The dashboard's page and its JavaScript modules, compiled in from `page`. The browser gets the
//! modules as they are written, so a build needs no Node.

use net::http::{Response, StatusCode};

use crate::ports::admin_server::response::HTML;

const JAVASCRIPT: &str = "text/javascript;charset=utf-8";

const PAGE: &str = concat!(
    include_str!("page/head.html"),
    "<style>\n",
    include_str!("page/page.css"),
    "</style>\n",
    include_str!("page/page.html"),
);
/// The Content-Security-Policy: the page loads no external resources, contacts no other server and
/// cannot be framed.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Serves the dashboard's page or one of the page's modules. Returns `None` if `path` is neither
/// the page nor a module.
pub(super) fn get(path: &str) -> Option<Response> {
    match path {
        "/" | "/dashboard" => Some(page("dashboard/main.js")),
        "/dashboard/" => Some(page("main.js")),
        _ => module(path.strip_prefix("/dashboard/")?),
    }
}

/// Builds the HTML page, which loads the script `entry_point`. The URL of the entry point is
/// relative, so that the page also works below a proxy's prefix.
fn page(entry_point: &str) -> Response {
    let html = format!("{PAGE}<script type=\"module\" src=\"{entry_point}\"></script>\n");
    Response::new(StatusCode::OK, HTML, html)
        .with("Content-Security-Policy", POLICY)
        .with("Referrer-Policy", "no-referrer")
}

fn module(name: &str) -> Option<Response> {
    let source = match name {
        "api.js" => include_str!("page/api.js"),
        "axis.js" => include_str!("page/axis.js"),
        "charts.js" => include_str!("page/charts.js"),
        "data.js" => include_str!("page/data.js"),
        "dom.js" => include_str!("page/dom.js"),
        "events.js" => include_str!("page/events.js"),
        "format.js" => include_str!("page/format.js"),
        "main.js" => include_str!("page/main.js"),
        "overview.js" => include_str!("page/overview.js"),
        "paths.js" => include_str!("page/paths.js"),
        "session.js" => include_str!("page/session.js"),
        "tree.js" => include_str!("page/tree.js"),
        "waits.js" => include_str!("page/waits.js"),
        _ => return None,
    };
    Some(Response::new(StatusCode::OK, JAVASCRIPT, source))
}
