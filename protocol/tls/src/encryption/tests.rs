use age::secrecy::ExposeSecret;

use super::*;

/// A public and a secret key, as `age-keygen` prints them.
fn pair(is_post_quantum: bool) -> (String, String) {
    let (classic, new) = (x25519::Identity::generate(), pq::Identity::generate());
    let (public, secret) = match is_post_quantum {
        true => (new.to_public().to_string(), new.to_string()),
        false => (classic.to_public().to_string(), classic.to_string()),
    };
    (public, secret.expose_secret().to_owned())
}

fn key_file(content: &str) -> Result<SecretKeys, String> {
    let mut keys = SecretKeys::default();
    keys.add(content.as_bytes()).map(|()| keys)
}

fn encrypted(keys: &[String], content: &[u8]) -> Vec<u8> {
    let keys = PublicKeys::parse(keys).unwrap().unwrap();
    let mut file = keys.encrypt(Vec::new()).unwrap();
    file.write_all(content).unwrap();
    file.finish().unwrap()
}

fn opened(keys: &SecretKeys, file: &[u8]) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    keys.unlock(file)?.read_to_end(&mut content).map(|_| content)
}

#[test]
fn each_key_of_either_kind_opens_a_file_and_no_other_one_does() {
    for is_post_quantum in [false, true] {
        let [one, two, other] = [(); 3].map(|()| pair(is_post_quantum));
        let file = encrypted(&[one.0.clone(), two.0], b"content");
        let several = format!(
            "\u{feff}# created\r\n{} \r\n\r\n# {}\r\n{}\r\n",
            other.1, one.0, two.1
        );
        for keys in [one.1, several] {
            assert_eq!(opened(&key_file(&keys).unwrap(), &file).unwrap(), b"content");
        }
        let refusal = |keys| Locked::of(&opened(&keys, &file).unwrap_err());
        assert_eq!(refusal(key_file(&other.1).unwrap()), Some(Locked::OtherKey));
        assert_eq!(refusal(SecretKeys::default()), Some(Locked::NoKey));
    }
    assert_eq!(opened(&SecretKeys::default(), b"clear").unwrap(), b"clear");
    let armored = opened(&SecretKeys::default(), ARMOR).unwrap_err();
    assert_eq!(Locked::of(&armored), Some(Locked::Unsupported));
}

#[test]
fn a_file_that_is_cut_changed_or_extended_is_invalid() {
    const CHUNK_BYTES: usize = (64 << 10) + 16;
    let (public, secret) = pair(false);
    let (keys, file) = (
        key_file(&secret).unwrap(),
        encrypted(&[public], &vec![7; 128 << 10]),
    );
    let mut changed = file.clone();
    changed[file.len() / 2] ^= 1;
    let cut =
        [1, CHUNK_BYTES, 2 * CHUNK_BYTES, file.len() - 40].map(|lost| file[..file.len() - lost].to_vec());
    for file in cut.into_iter().chain([changed, [&file[..], b"x"].concat()]) {
        assert_eq!(opened(&keys, &file).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

#[test]
fn wrong_keys_are_explained_and_not_repeated() {
    let ((public, secret), (new, _)) = (pair(false), pair(true));
    let public_key = |second: &str| PublicKeys::parse(&[public.clone(), second.to_owned()]);
    let as_path = SecretKeys::read(&[secret.clone().into()])
        .unwrap_err()
        .to_string();
    for (message, cause) in [
        (public_key(&secret).unwrap_err().0, "number 2 has a secret key"),
        (
            public_key(&format!("# a\n{}", secret.to_lowercase()))
                .unwrap_err()
                .0,
            "has a secret key",
        ),
        (public_key(&secret[15..]).unwrap_err().0, "no key of age-keygen"),
        (public_key(&public[..60]).unwrap_err().0, "mistyped"),
        (public_key(ZERO_KEY).unwrap_err().0, "mistyped"),
        (public_key("").unwrap_err().0, "is empty"),
        (public_key("Cargo.toml").unwrap_err().0, "names a file"),
        (public_key(&new).unwrap_err().0, "only one kind"),
        (as_path, "name of its file"),
        (
            key_file(&format!("#\n{}", &secret[..70])).unwrap_err(),
            "no valid secret key in line 2",
        ),
        (key_file(&public).unwrap_err(), "public key in line 1"),
        (key_file("# nothing\n").unwrap_err(), "has no secret key"),
        (
            key_file("age-encryption.org/v1\n").unwrap_err(),
            "is encrypted itself",
        ),
        (
            key_file(&"#".repeat((1 << 20) + 1)).unwrap_err(),
            "larger than 1 MiB",
        ),
    ] {
        assert!(message.contains(cause), "{message}");
        assert!(!message.to_uppercase().contains(&secret[20..40]), "{message}");
    }
}

#[test]
fn the_id_depends_only_on_the_set_of_keys() {
    let (one, two) = (pair(false).0, pair(false).0);
    let id = |keys: &[&String]| {
        let keys = Vec::from_iter(keys.iter().map(|key| format!("{key}\n")));
        PublicKeys::parse(&keys).unwrap().map(|keys| keys.id())
    };
    assert_eq!(id(&[&one, &two]), id(&[&two, &one, &two]));
    assert_ne!(id(&[&one, &two]), id(&[&one]));
    assert_eq!(id(&[]), None);
}
