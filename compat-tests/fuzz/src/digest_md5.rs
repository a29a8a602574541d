//! Every token of DIGEST-MD5, on the side that receives it.

use security::sasl::digest_md5::{Client, Refusal, Reply, Server, Service, Verified};
use security::sasl::{Accounts, Login, Password};

const USER: &str = "alice";

fn password() -> Password {
    Password::new("secret".to_owned())
}

fn server() -> Server {
    Server::new(Service::CLIENTS, "nonce".to_owned())
}

fn respond(challenge: &[u8]) -> Result<(Vec<u8>, Reply), Refusal> {
    let login = Login {
        user: USER.to_owned(),
        password: password(),
    };
    Client::new(Service::CLIENTS, &login, "cnonce".to_owned()).respond(challenge)
}

fn verify(response: &[u8]) -> Result<Verified, Refusal> {
    server().verify(
        response,
        &Accounts::from_iter([(USER.to_owned(), password())]),
    )
}

pub(crate) fn run(input: &[u8]) {
    if let Ok(verified) = verify(input) {
        assert_eq!(verified.user, USER);
    }
    if let Ok((response, reply)) = respond(input) {
        match verify(&response) {
            Ok(verified) => assert_eq!(reply.check(&verified.answer), Ok(())),
            // The input stands for the server's last token too.
            Err(_) => drop(reply.check(input)),
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let challenge = server().challenge();
    let (response, _) = respond(&challenge).expect("our own challenge");
    let other = br#"nonce="a\"b", qop="auth,auth-int",algorithm=md5-sess,rspauth=00"#;
    vec![challenge, response, other.to_vec()]
}
