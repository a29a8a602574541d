//! JAAS configuration files: sections of login modules with options.
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_bob="secret";
//! };
//! ```
//!
//! Corresponds to the JDK's `ConfigFile`. Supports ZooKeeper's own login module, Kafka's modules
//! for passwords, and those options of the JDK's `Krb5LoginModule` that select a keytab or a ticket
//! cache. `${...}` is not expanded: a section that contains it is unusable.
//!
//! Other modules may stand beside those. ZooKeeper runs a module only to log itself in, never to
//! check a client, and takes the accounts from the options of all modules. The exception is another
//! module for Kerberos, with which ZooKeeper would accept no password.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use nom::branch::alt;
use nom::bytes::complete::{tag, take_until, take_while_m_n, take_while1};
use nom::character::complete::{char, multispace1, none_of, not_line_ending};
use nom::combinator::{cut, map, map_res, recognize, value, verify};
use nom::multi::{many0, many0_count};
use nom::sequence::{delimited, preceded, separated_pair, terminated};
use nom::{Finish, IResult, Parser};

use super::{Accounts, Login, Password};
use crate::kerberos::Source;

const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
/// The login modules that define passwords. Kafka's guides use Kafka's modules instead of
/// ZooKeeper's. All are equivalent: the mechanism is still DIGEST-MD5.
const PASSWORD_MODULES: [&str; 3] = [
    DIGEST,
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
];
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";
/// The prefix of an option that defines an account, as in `user_bob="secret"`.
const ACCOUNT_PREFIX: &str = "user_";

/// The sections of a file, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jaas {
    sections: BTreeMap<String, Section>,
}

/// The login modules of one section, such as `Server` or `QuorumLearner`.
#[derive(Clone, PartialEq, Eq)]
pub struct Section {
    modules: Vec<Module>,
}

impl fmt::Debug for Section {
    /// Leaves out the options, because they contain passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.modules.iter().map(|module| &module.name))
            .finish()
    }
}

/// A login module: the name of a Java class, and the options for that class.
#[derive(Clone, PartialEq, Eq)]
struct Module {
    name: String,
    options: BTreeMap<String, String>,
}

impl Module {
    fn is_for_passwords(&self) -> bool {
        PASSWORD_MODULES.contains(&self.name.as_str())
    }

    fn is_known(&self) -> bool {
        self.name == KERBEROS || self.is_for_passwords()
    }

    /// Whether the module seems to be for Kerberos, as IBM's `Krb5LoginModule` is.
    fn resembles_kerberos(&self) -> bool {
        self.name.contains("Krb5") || self.options.contains_key("principal")
    }

    /// The value of an option. An empty value counts as missing.
    fn option(&self, name: &str) -> Option<String> {
        self.options
            .get(name)
            .filter(|value| !value.is_empty())
            .cloned()
    }

    fn is_true(&self, name: &str) -> bool {
        self.option(name)
            .is_some_and(|word| word.eq_ignore_ascii_case("true"))
    }

    fn file(&self, option: &str) -> Option<PathBuf> {
        let name = self.option(option)?;
        Some(name.trim_prefix("file:").into())
    }

    fn keytab(&self) -> Option<PathBuf> {
        self.file("keyTab").filter(|_| self.is_true("useKeyTab"))
    }

    /// The option `principal`, unless it is `*`. In the JDK, `*` means any principal in the keytab,
    /// but with `*` ZooKeeper expects DIGEST-MD5 in the section.
    fn principal(&self) -> Option<String> {
        self.option("principal").filter(|name| name != "*")
    }
}

/// Why a JAAS file cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    #[error("line {line}: not of the form Name {{ module.Class required option=\"value\"; }};")]
    MalformedSection { line: usize },
    #[error("line {line}: a section should begin here: Name {{ ... }};")]
    ExpectedSection { line: usize },
    #[error("the section {0} is defined twice")]
    Repeated(String),
}

/// Why a section cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SectionError {
    #[error(
        "{KERBEROS} needs useTicketCache=true, or useKeyTab=true with keyTab=\"<file>\" and principal=\"<name>\"; \
         a password is never asked for"
    )]
    NoTickets,
    #[error("the login module {0} is not known; use {DIGEST} or {KERBEROS}")]
    UnknownModule(String),
    #[error(
        "{KERBEROS} needs useKeyTab=true and keyTab=\"<file>\": a server accepts tickets with a keytab, and \
         neither a ticket cache nor a password is used"
    )]
    NoKeytab,
    #[error(
        "{KERBEROS} needs the server's service principal: principal=\"zookeeper/<host>@<REALM>\""
    )]
    NoPrincipal,
    #[error("no username and password are set")]
    NoLogin,
    #[error("{0}: ${{...}} is not expanded by this server; write the value itself")]
    Expansion(String),
}

impl Jaas {
    /// Parses the contents of a file. Bytes that are not UTF-8 are replaced, as in the JDK.
    pub fn from_bytes(bytes: &[u8]) -> Result<Jaas, JaasError> {
        Jaas::parse(&String::from_utf8_lossy(bytes))
    }

    pub fn parse(text: &str) -> Result<Jaas, JaasError> {
        let line_of = |rest: &str| 1 + text[..text.len() - rest.len()].matches('\n').count();

        let parsed = terminated(many0(section), filler).parse(text).finish();
        let (rest, listed) = parsed.map_err(|e| JaasError::MalformedSection {
            line: line_of(e.input),
        })?;
        if !rest.is_empty() {
            return Err(JaasError::ExpectedSection {
                line: line_of(rest),
            });
        }

        let mut sections = BTreeMap::new();
        for (name, modules) in listed {
            if sections.insert(name.clone(), Section { modules }).is_some() {
                return Err(JaasError::Repeated(name));
            }
        }
        Ok(Jaas { sections })
    }

    /// The section with this name. An empty section is treated as missing, as in the JDK.
    pub fn section(&self, name: &str) -> Option<&Section> {
        let section = self.sections.get(name);
        section.filter(|section| !section.modules.is_empty())
    }
}

/// The mechanism by which a server authenticates clients or members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    DigestMd5(Accounts),
    Gssapi(KeytabLogin),
}

/// The keytab and the principal, as they are written in the section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeytabLogin {
    pub keytab: PathBuf,
    pub principal: String,
    /// Whether the section also defines password accounts. These are ignored, as on the JVM,
    /// because clients do not announce their mechanism.
    pub has_ignored_accounts: bool,
}

/// The credentials with which a client or a member authenticates to a server, as they are written
/// in the section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Password(Login),
    Kerberos(Source),
}

impl Section {
    /// The mechanism that a server offers: Kerberos if the section has the Kerberos login module.
    pub fn offer(&self) -> Result<Offer, SectionError> {
        let Some(kerberos) = self.kerberos()? else {
            return Ok(Offer::DigestMd5(self.accounts()));
        };

        Ok(Offer::Gssapi(KeytabLogin {
            keytab: kerberos.keytab().ok_or(SectionError::NoKeytab)?,
            principal: kerberos.principal().ok_or(SectionError::NoPrincipal)?,
            has_ignored_accounts: self.modules.iter().any(Module::is_for_passwords),
        }))
    }

    /// The section's credentials: a password, a keytab or a ticket cache. The keytab is preferred
    /// to the ticket cache, because a keytab does not expire. The principal is the same.
    pub fn credentials(&self) -> Result<Credentials, SectionError> {
        let Some(kerberos) = self.kerberos()? else {
            return self.login().map(Credentials::Password);
        };

        let source = match (kerberos.keytab(), kerberos.principal()) {
            (Some(path), Some(principal)) => Source::Keytab { path, principal },
            (_, principal) if kerberos.is_true("useTicketCache") => Source::TicketCache {
                path: kerberos.file("ticketCache"),
                principal,
            },
            _ => return Err(SectionError::NoTickets),
        };
        Ok(Credentials::Kerberos(source))
    }

    pub fn uses_kerberos(&self) -> bool {
        self.modules.iter().any(|module| module.name == KERBEROS)
    }

    /// The keytab of the Kerberos login module. `None` if the section uses no keytab, or is
    /// unusable.
    pub fn keytab(&self) -> Option<PathBuf> {
        self.kerberos().ok()??.keytab()
    }

    /// Checks the section, and returns its Kerberos login module.
    fn kerberos(&self) -> Result<Option<&Module>, SectionError> {
        let has_known = self.modules.iter().any(Module::is_known);
        let mut unknown = self.modules.iter().filter(|module| !module.is_known());
        if let Some(other) = unknown.find(|module| !has_known || module.resembles_kerberos()) {
            return Err(SectionError::UnknownModule(other.name.clone()));
        }

        // The JDK would expand a property.
        if let Some((name, _)) = self.options().find(|(_, value)| value.contains("${")) {
            return Err(SectionError::Expansion(name.clone()));
        }

        Ok(self.modules.iter().find(|module| module.name == KERBEROS))
    }

    /// The users and their passwords, from the options `user_<name>`.
    fn accounts(&self) -> Accounts {
        let accounts = self.options().filter_map(|(name, password)| {
            let user = name.strip_prefix(ACCOUNT_PREFIX)?;
            Some((user.to_owned(), Password::new(password.clone())))
        });
        accounts.collect()
    }

    /// The options `username` and `password` of the modules for passwords.
    fn login(&self) -> Result<Login, SectionError> {
        let find = |wanted: &str| -> Result<String, SectionError> {
            let mut modules = self
                .modules
                .iter()
                .filter(|module| module.is_for_passwords());
            let found = modules.find_map(|module| module.options.get(wanted));
            found.cloned().ok_or(SectionError::NoLogin)
        };

        Ok(Login {
            user: find("username")?,
            password: Password::new(find("password")?),
        })
    }

    fn options(&self) -> impl Iterator<Item = (&String, &String)> {
        self.modules.iter().flat_map(|module| &module.options)
    }
}

fn section(text: &str) -> IResult<&str, (String, Vec<Module>)> {
    let body = delimited(symbol('{'), many0(module), cut((symbol('}'), symbol(';'))));
    (text_value, body).parse(text)
}

fn module(text: &str) -> IResult<&str, Module> {
    let flags = ["required", "requisite", "sufficient", "optional"];
    let is_flag = |word: &str| flags.iter().any(|flag| word.eq_ignore_ascii_case(flag));
    let name = terminated(text_value, cut(verify(text_value, is_flag)));
    let option = separated_pair(text_value, symbol('='), cut(text_value));
    let options = terminated(many0(option).map(BTreeMap::from_iter), cut(symbol(';')));
    map((name, options), |(name, options)| Module { name, options }).parse(text)
}

/// A word or a quoted string, after spaces and comments.
fn text_value(text: &str) -> IResult<&str, String> {
    preceded(filler, alt((string, map(word, str::to_owned)))).parse(text)
}

fn word(text: &str) -> IResult<&str, &str> {
    take_while1(|c: char| !c.is_whitespace() && !c.is_control() && !"{};=\"'/".contains(c))
        .parse(text)
}

/// A quoted string with the escapes of Java's `StreamTokenizer`. The string must end on the same
/// line.
fn string(text: &str) -> IResult<&str, String> {
    let escape = preceded(
        char('\\'),
        alt((octal_escape, letter_escape, none_of("\r\n"))),
    );
    let inside = many0(alt((none_of("\"\\\r\n"), escape)));
    delimited(char('"'), inside.map(String::from_iter), char('"')).parse(text)
}

/// The letter of an escape such as `\n`.
fn letter_escape(text: &str) -> IResult<&str, char> {
    alt((
        value('\u{7}', char('a')),
        value('\u{8}', char('b')),
        value('\u{c}', char('f')),
        value('\n', char('n')),
        value('\r', char('r')),
        value('\t', char('t')),
        value('\u{b}', char('v')),
    ))
    .parse(text)
}

/// The digits of an octal escape such as `\101`: up to three if the first one is at most 3,
/// otherwise two, so that the value fits into a byte.
fn octal_escape(text: &str) -> IResult<&str, char> {
    let byte = |digits_max| {
        let digits = take_while_m_n(1, digits_max, |c: char| c.is_digit(8));
        map_res(digits, |digits| u8::from_str_radix(digits, 8))
    };
    map(alt((byte(3), byte(2))), char::from).parse(text)
}

/// The character `wanted`, after spaces and comments.
fn symbol<'a>(
    wanted: char,
) -> impl Parser<&'a str, Output = char, Error = nom::error::Error<&'a str>> {
    preceded(filler, char(wanted))
}

/// Any spaces and comments.
fn filler(text: &str) -> IResult<&str, usize> {
    let line = (tag("//"), not_line_ending);
    let block = (tag("/*"), take_until("*/"), tag("*/"));
    many0_count(alt((multispace1, recognize(line), recognize(block)))).parse(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    const FILE: &str = r#"
/* of the
   ensemble */
Server { // for clients
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_super="admin \"secret\"\\" user_bob=bobsecret
    user_tab="a\tb\101\0";
};
QuorumServer{org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED user_test="test";};
"QuorumLearner" {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username = "test"
    password = "te//st;}";
};
Client {
    com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true principal="zookeeper/a@B";
};
Other { a.B optional; };
"#;

    #[test]
    fn sections() {
        let jaas = Jaas::parse(FILE).unwrap();
        let server = jaas.section("Server").unwrap().accounts();
        let password = |user: &str| server.get(user).map(Password::reveal);
        assert_eq!(password("super"), Some("admin \"secret\"\\"));
        assert_eq!(password("bob"), Some("bobsecret"));
        assert_eq!(password("tab"), Some("a\tbA\0"));
        assert_eq!(password("user_bob"), None);
        let learner = jaas.section("QuorumLearner").unwrap().login().unwrap();
        assert_eq!(
            (&*learner.user, learner.password.reveal()),
            ("test", "te//st;}")
        );
        assert_eq!(
            jaas.section("QuorumServer").unwrap().login(),
            Err(SectionError::NoLogin)
        );
        assert_eq!(
            jaas.section("Client").unwrap().credentials(),
            Err(SectionError::NoTickets)
        );
        assert_eq!(
            jaas.section("Other").unwrap().credentials(),
            Err(SectionError::UnknownModule("a.B".to_owned()))
        );
        assert_eq!(jaas.section("server"), None);
    }

    #[test]
    fn section_selects_client_mechanism() {
        let offer = |modules: &str| {
            let jaas = Jaas::parse(&format!("A {{ {modules} }};")).unwrap();
            jaas.section("A").unwrap().offer()
        };
        let keytab = "useKeyTab=True keyTab=\"/k\" storeKey=true principal=\"zookeeper/h@R\";";
        let expected = |has_ignored_accounts| KeytabLogin {
            keytab: "/k".into(),
            principal: "zookeeper/h@R".to_owned(),
            has_ignored_accounts,
        };
        let digest = format!("{DIGEST} required user_a=b;");
        let kerberos = format!("{KERBEROS} required {keytab}");
        assert_eq!(offer(&kerberos), Ok(Offer::Gssapi(expected(false))));
        for both in [
            format!("{digest} {kerberos}"),
            format!("{kerberos} {digest}"),
        ] {
            assert_eq!(offer(&both), Ok(Offer::Gssapi(expected(true))));
        }
        assert_matches!(offer(&digest), Ok(Offer::DigestMd5(_)));
        for (options, error) in [
            (
                "useTicketCache=true principal=\"a@R\"",
                SectionError::NoKeytab,
            ),
            ("useKeyTab=true principal=\"a@R\"", SectionError::NoKeytab),
            (
                "useKeyTab=false keyTab=\"/k\" principal=\"a@R\"",
                SectionError::NoKeytab,
            ),
            ("useKeyTab=true keyTab=\"/k\"", SectionError::NoPrincipal),
            (
                "useKeyTab=true keyTab=\"/k\" principal=\"*\"",
                SectionError::NoPrincipal,
            ),
        ] {
            assert_eq!(
                offer(&format!("{KERBEROS} required {options};")),
                Err(error),
                "{options}"
            );
        }
        assert_eq!(
            offer(&format!("{kerberos} a.B required;")),
            Ok(Offer::Gssapi(expected(false)))
        );
        assert_eq!(
            offer(&format!("{digest} a.B required {keytab}")),
            Err(SectionError::UnknownModule("a.B".to_owned()))
        );
        let ibm = "com.ibm.security.auth.module.Krb5LoginModule";
        assert_eq!(
            offer(&format!("{digest} {ibm} required;")),
            Err(SectionError::UnknownModule(ibm.to_owned()))
        );
    }

    #[test]
    fn keytab_is_preferred_to_ticket_cache() {
        let source = |options: &str| {
            let jaas = Jaas::parse(&format!("A {{ {KERBEROS} required {options}; }};")).unwrap();
            match jaas.section("A").unwrap().credentials().unwrap() {
                Credentials::Kerberos(source) => source,
                Credentials::Password(login) => panic!("{login:?}"),
            }
        };
        let both = r#"useTicketCache=true ticketCache="/c" keyTab="file:/k" principal="a@R""#;
        let principal = "a@R".to_owned();
        let keytab = Source::Keytab {
            path: "/k".into(),
            principal: principal.clone(),
        };
        assert_eq!(source(&format!("{both} useKeyTab=true")), keytab);
        let cache = |path, principal| Source::TicketCache { path, principal };
        assert_eq!(source(both), cache(Some("/c".into()), Some(principal)));
        assert_eq!(source("useTicketCache=true"), cache(None, None));
    }

    #[test]
    fn kafka_modules_define_accounts_alone_and_beside_others() {
        let kafka = "org.apache.kafka.common.security";
        let plain = format!("{kafka}.plain.PlainLoginModule required");
        let scram = format!("{kafka}.scram.ScramLoginModule required");
        let oauth = format!("{kafka}.oauthbearer.OAuthBearerLoginModule required");
        for modules in [
            format!("{plain} username=a password=b user_c=d;"),
            format!("{scram} username=a password=b user_c=d;"),
            format!("{plain} user_c=d; {scram} username=a password=b;"),
            format!("{oauth} username=x user_c=d; {plain} username=a password=b;"),
        ] {
            let jaas = Jaas::parse(&format!("A {{ {modules} }};")).unwrap();
            let section = jaas.section("A").unwrap();
            let Offer::DigestMd5(accounts) = section.offer().unwrap() else {
                panic!("no accounts in {modules}");
            };
            assert_eq!(accounts.get("c").unwrap().reveal(), "d", "{modules}");
            assert!(!accounts.contains_key("a"), "{modules}");
            assert_eq!(section.login().unwrap().user, "a", "{modules}");
        }
    }

    #[test]
    fn syntax_errors_report_their_line() {
        let line = |text| match Jaas::parse(text).unwrap_err() {
            JaasError::MalformedSection { line } | JaasError::ExpectedSection { line } => line,
            other => panic!("{other}"),
        };
        assert_eq!(line("a"), 1);
        assert_eq!(line("A {\n= };"), 2);
        assert_eq!(line("A {\n b.C required\n x=1\n}"), 4);
        assert_eq!(line("A {\n b.C needed;\n};"), 2);
        assert_eq!(line("A {\n b.C required\n x=\"1\n;\n};"), 3);
        assert_eq!(line("A { b.C required; }\n;\n}"), 3);
        assert_eq!(line("A { b.C required; }"), 1);
        assert_eq!(line("/* A"), 1);
    }

    #[test]
    fn expansions_and_duplicate_sections_are_rejected() {
        for module in [DIGEST, KERBEROS] {
            let text = format!("A {{ {module} required x=\"${{user.home}}/y\"; }};");
            let offer = Jaas::parse(&text).unwrap().section("A").unwrap().offer();
            assert_eq!(offer, Err(SectionError::Expansion("x".to_owned())));
        }
        assert_eq!(
            Jaas::parse("A { b.C required; };\nA { b.C required; };"),
            Err(JaasError::Repeated("A".to_owned()))
        );
        assert!(Jaas::parse("").unwrap().section("A").is_none());
    }

    #[test]
    fn options_are_not_printed() {
        let printed = format!("{:?}", Jaas::parse(FILE).unwrap());
        assert!(!printed.contains("secret"), "{printed}");
    }

    proptest! {
        #[test]
        fn quoted_options_survive(password in "[^\u{0}-\u{1f}]*") {
            prop_assume!(!password.contains("${"));
            let escaped = password.replace('\\', "\\\\").replace('"', "\\\"");
            let text = format!("A {{ {DIGEST} required username=\"a\" password=\"{escaped}\"; }};");
            let login = Jaas::parse(&text).unwrap().section("A").unwrap().login().unwrap();
            prop_assert_eq!(login.password.reveal(), password);
        }

        #[test]
        fn any_text_is_parsed_or_refused(text in "[ -~\n]*") {
            let _ = Jaas::parse(&text);
        }
    }
}
