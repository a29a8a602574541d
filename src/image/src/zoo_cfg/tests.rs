#![allow(clippy::unwrap_used)]

use super::*;

fn variables(text: &str) -> Variables {
    text.split(' ')
        .filter_map(|pair| pair.split_once('='))
        .collect()
}

fn generated(image: Image, text: &str) -> Result<ZooCfg> {
    generate(image, &variables(text), Path::new("/d"), Path::new("/l"))
}

#[test]
fn each_key_has_a_variable_in_each_image() {
    let regular = KEYS
        .iter()
        .map(|key| (key.replace('.', "_").to_uppercase(), *key));
    let irregular = IRREGULAR.iter().map(|(name, key)| (name.to_string(), *key));
    for (name, key) in regular.chain(irregular) {
        for image in [Image::Official, Image::Bitnami, Image::Confluent] {
            for prefix in ["ZOO", "ZOOKEEPER"] {
                let config = generated(image, &format!("{prefix}_{name}=77")).unwrap();
                assert_eq!(config.get(key), Some("77"), "{prefix}_{name}");
                assert!(config.ignored.is_empty());
            }
        }
    }
}

#[test]
fn options_apply_only_while_their_feature_is_on() {
    for Feature {
        switch, options, ..
    } in FEATURES
    {
        for (name, key) in *options {
            for (state, expected) in [("Yes", Some("77")), ("no", None)] {
                let config =
                    generated(Image::Bitnami, &format!("{switch}={state} {name}=77")).unwrap();
                assert_eq!(config.get(key), expected, "{name}");
            }
        }
    }
}

#[test]
fn unknown_variables_are_reported_and_those_about_security_stop_the_start() {
    let services = "ZOO_TLS_PORT=tcp://a:1 ZOO_TLS_SERVICE_HOST=a ZOO_TLS_SERVICE_PORT_X=1 ZOO_TLS_PORT_1_TCP_PORT=1";
    let config = generated(
        Image::Official,
        &format!("{services} ZOO_HEAP_SIZE=1 ZOO_TLS_X=no HOME=/"),
    )
    .unwrap();
    assert_eq!(config.ignored, ["ZOO_HEAP_SIZE", "ZOO_TLS_X"]);
    for word in SECURITY_WORDS {
        assert!(
            generated(Image::Official, &format!("ZOO_{word}_X=yes")).is_err(),
            "{word}"
        );
    }
}

#[test]
fn members_in_each_notation() {
    for (image, text, expected) in [
        (
            Image::Official,
            "ZOO_PORT=2190",
            "server.1=localhost:2888:3888;2190",
        ),
        (
            Image::Official,
            "ZOO_SERVERS=server.4=a:1:2;3\nserver.5=b:1:2;3",
            "server.4=a:1:2;3 server.5=b:1:2;3",
        ),
        (Image::Bitnami, "ZOO_SERVERS=a:1:2", ""),
        (
            Image::Bitnami,
            "ZOO_SERVERS=a:1:2,b:1:2::7",
            "server.1=a:1:2;2181 server.7=b:1:2;2181",
        ),
        (
            Image::Confluent,
            "ZOOKEEPER_SERVERS=a:1:2;b:1:2 ZOOKEEPER_GROUPS=1:2",
            "server.1=a:1:2 server.2=b:1:2 group.1=1:2",
        ),
    ] {
        assert_eq!(
            generated(image, text).unwrap().member_lines.join(" "),
            expected
        );
    }
}

#[test]
fn passwords_are_quoted() {
    let text = jaas(&variables(
        r#"ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=a,b ZOO_SERVER_PASSWORDS=1;"\"#,
    ))
    .unwrap();
    assert!(
        text.ends_with("user_a=\"1\"\nuser_b=\"\\\"\\\\\"; };\n"),
        "{text}"
    );
}
