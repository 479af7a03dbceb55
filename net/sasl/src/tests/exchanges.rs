//! Clients and servers together, and what one may not get from the other.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use types::Secret;

use super::support::{PROVIDER, claims, step};
use crate::scram::{self, Credential, Hash, ServerFirst};
use crate::{ClientError, ClientExchange, Credentials, Mechanism, Reason, ServerExchange, Step};

const SCRAM: Mechanism = Mechanism::Scram(Hash::Sha256);

fn credentials(user: &str, password: &str) -> [Credentials; 3] {
    let scram = |hash| Credentials::Scram {
        hash,
        user: user.to_owned(),
        password: Secret::new(password),
    };
    let plain = Credentials::Plain {
        user: user.to_owned(),
        password: Secret::new(password),
    };
    [plain, scram(Hash::Sha256), scram(Hash::Sha512)]
}

fn authenticate(credentials: &Credentials) -> Result<String, Reason> {
    let (mut client, mut message) = ClientExchange::start(credentials, [1; 32]);
    let mut server = ServerExchange::new(credentials.mechanism());
    loop {
        match step(&mut server, &message, 2) {
            Step::Challenge(challenge) => message = client.respond(&challenge).unwrap().unwrap(),
            Step::Accepted(identity, last) => {
                assert_eq!(client.respond(&last), Ok(None));
                return Ok(identity.user);
            }
            Step::Rejected(rejection) => return Err(rejection.reason),
        }
    }
}

fn verdict(step: Step) -> Result<String, Reason> {
    match step {
        Step::Accepted(identity, _) => Ok(identity.user),
        Step::Rejected(rejection) => Err(rejection.reason),
        Step::Challenge(_) => panic!("expected a verdict"),
    }
}

fn challenge(server: &mut ServerExchange, first: &str, entropy: u8) -> String {
    let Step::Challenge(challenge) = step(server, first.as_bytes(), entropy) else {
        panic!("expected a challenge")
    };
    String::from_utf8(challenge).unwrap()
}

/// Builds a final message with a correct proof for any nonce.
fn prove(bare: &str, challenge: &str, nonce: &str) -> Vec<u8> {
    let salted = scram::salted_password(Hash::Sha256, "pä ss", b"salt", 4_096);
    let transcript = format!("{bare},{challenge},c=biws,r={nonce}");
    let proof = BASE64_STANDARD.encode(scram::proof(Hash::Sha256, &salted, &transcript));
    format!("c=biws,r={nonce},p={proof}").into_bytes()
}

#[test]
fn only_the_right_password_of_a_known_user_is_accepted() {
    for (user, password, want) in [
        ("a=,b", "pä ss", Ok("a=,b".to_owned())),
        ("a=,b", "pä ss ", Err(Reason::WrongPassword)),
        ("a=,b", "", Err(Reason::WrongPassword)),
        ("nobody", "pä ss", Err(Reason::UnknownUser)),
    ] {
        for credentials in credentials(user, password) {
            assert_eq!(authenticate(&credentials), want, "{credentials:?}");
        }
    }
    let [plain, ..] = credentials("empty", "");
    assert_eq!(authenticate(&plain), Err(Reason::WrongPassword));
    let bearer = Credentials::Bearer {
        token: Secret::new(PROVIDER.token(&claims())),
        extensions: vec![("cluster".to_owned(), "a b".to_owned())],
    };
    assert_eq!(authenticate(&bearer).unwrap(), "alice");
}

#[test]
fn the_example_of_rfc_7677_is_reproduced() {
    let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let first = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
    let transcript = format!("n=user,r=rOprNGfwEbeRWgbNEkqO,{first},c=biws,r={nonce}");
    let (hash, salt) = (Hash::Sha256, ServerFirst::parse(&first).unwrap().salt);
    let salted = scram::salted_password(hash, "pencil", &salt, 4_096);
    let proof = scram::proof(hash, &salted, &transcript);
    let want = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    assert_eq!(BASE64_STANDARD.encode(&proof), want);
    let credential = Credential::of_password(hash, "pencil", &salt, 4_096);
    assert!(credential.accepts(hash, &transcript, &proof));
    assert!(!credential.accepts(hash, &transcript, &[proof, vec![0]].concat()));
    assert!(credential.matches(hash, "pencil") && !credential.matches(hash, "pen"));
    let want = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    assert_eq!(credential.server_final(hash, &transcript), want);
}

/// The class of CVE-2024-56128.
#[test]
fn a_scram_proof_is_accepted_only_with_the_nonce_of_its_exchange() {
    let (bare, first) = ("n=a=3D=2Cb,r=abc", "n,,n=a=3D=2Cb,r=abc");
    let recorded = challenge(&mut ServerExchange::new(SCRAM), first, 1);
    let nonce = ServerFirst::parse(&recorded).unwrap().nonce;
    for (entropy, nonce, want) in [
        (1, nonce.to_owned(), Ok(())),
        (1, format!("abc{nonce}"), Ok(())),
        (1, format!("xyz{nonce}"), Err(Reason::WrongNonce)),
        (1, "abc".to_owned(), Err(Reason::WrongNonce)),
        (2, nonce.to_owned(), Err(Reason::WrongNonce)),
    ] {
        let mut server = ServerExchange::new(SCRAM);
        challenge(&mut server, first, entropy);
        let last = prove(bare, &recorded, &nonce);
        assert_eq!(verdict(step(&mut server, &last, 0)).map(drop), want);
    }
}

/// The class of CVE-2017-12610.
#[test]
fn a_client_cannot_act_as_another_user() {
    let token = PROVIDER.token(&claims());
    for (is_own, want) in [(true, Ok(())), (false, Err(Reason::OtherUser))] {
        let id = |own| if is_own { own } else { "admin" };
        let once = |mechanism, message: String| {
            verdict(step(
                &mut ServerExchange::new(mechanism),
                message.as_bytes(),
                0,
            ))
            .map(drop)
        };
        let plain = format!("{}\0a=,b\0pä ss", id("a=,b"));
        assert_eq!(once(Mechanism::Plain, plain), want);
        let bearer = format!("n,a={},\u{1}auth=bearer {token}\u{1}\u{1}", id("alice"));
        assert_eq!(once(Mechanism::OAuthBearer, bearer), want);
        let (mut server, bare) = (ServerExchange::new(SCRAM), "n=a=3D=2Cb,r=abc");
        let sent = challenge(&mut server, &format!("n,a={},{bare}", id("a=3D=2Cb")), 1);
        let last = prove(bare, &sent, ServerFirst::parse(&sent).unwrap().nonce);
        assert_eq!(verdict(step(&mut server, &last, 0)).map(drop), want);
    }
}

#[test]
fn an_unknown_user_gets_a_stable_salt_of_its_own() {
    let salt = |user, entropy| {
        let first = format!("n,,n={user},r=abc");
        let sent = challenge(&mut ServerExchange::new(SCRAM), &first, entropy);
        ServerFirst::parse(&sent).unwrap().salt
    };
    assert_eq!(salt("x", 1), salt("x", 2));
    assert_ne!(salt("x", 1), salt("y", 1));
    assert_eq!(scram::random_text(&[0; 32]), "0");
    assert_eq!(scram::random_text(&[255; 32]).len(), 26);
}

#[test]
fn unsupported_scram_features_are_rejected() {
    for (first, want) in [
        ("p=tls-unique,,n=a,r=b", Reason::ChannelBinding),
        ("n,,n=a,r=b,tokenauth=true", Reason::DelegationToken),
        ("n,,m=x,n=a,r=b", Reason::Malformed),
        ("n,,n=a=,r=b", Reason::Malformed),
    ] {
        let sent = step(&mut ServerExchange::new(SCRAM), first.as_bytes(), 0);
        assert_eq!(verdict(sent), Err(want), "{first}");
    }
}

#[test]
fn a_client_rejects_a_server_that_does_not_have_its_credential() {
    let [_, credentials, _] = credentials("a", "b");
    let start = || ClientExchange::start(&credentials, [1; 32]).0;
    let nonce = scram::random_text(&[1; 32]);
    let first = |nonce: &str, count| format!("r={nonce}x,s=AAAA,i={count}").into_bytes();
    let weak = start().respond(&first(&nonce, 1));
    assert_eq!(weak, Err(ClientError::Iterations(1)));
    let foreign = start().respond(&first("other", 4_096));
    assert_eq!(foreign, Err(ClientError::WrongNonce));
    assert_eq!(start().respond(b""), Err(ClientError::Malformed));
    for last in ["", "v=AAAA"] {
        let mut client = start();
        client.respond(&first(&nonce, 4_096)).unwrap();
        let verdict = client.respond(last.as_bytes());
        assert_eq!(verdict, Err(ClientError::WrongSignature));
    }
}
