//! Whose code encrypts: AWS-LC's or *ring*'s, whichever is faster on this processor.
//!
//! Both do the same to the same bytes. AWS-LC uses a processor's vector instructions for AES
//! together with AVX-512 only. Where a processor has the one without the other, as AMD's Zen 3 and
//! Intel's desktop ones do, it takes twice the time of *ring*; with AVX-512 it is the faster one
//! (docs/performance.md).

use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs::cipher_suite as aws_lc;

/// The suites of TLS 1.3, AES-128 first: ChaCha20 takes two and a half times its processor time.
pub(crate) fn cipher_suites() -> Vec<SupportedCipherSuite> {
    let [aes_128, aes_256] = aes_suites();
    vec![aes_128, aes_256, aws_lc::TLS13_CHACHA20_POLY1305_SHA256]
}

fn aes_suites() -> [SupportedCipherSuite; 2] {
    #[cfg(all(feature = "ring", target_arch = "x86_64"))]
    if has_vector_aes_without_avx512() {
        use rustls::crypto::ring::cipher_suite as ring;
        return [
            ring::TLS13_AES_128_GCM_SHA256,
            ring::TLS13_AES_256_GCM_SHA384,
        ];
    }
    [
        aws_lc::TLS13_AES_128_GCM_SHA256,
        aws_lc::TLS13_AES_256_GCM_SHA384,
    ]
}

#[cfg(all(feature = "ring", target_arch = "x86_64"))]
fn has_vector_aes_without_avx512() -> bool {
    let vector_aes = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("vaes")
        && is_x86_feature_detected!("vpclmulqdq");
    // All that AWS-LC asks for.
    let avx512 = is_x86_feature_detected!("avx512f")
        && is_x86_feature_detected!("avx512dq")
        && is_x86_feature_detected!("avx512bw")
        && is_x86_feature_detected!("avx512vl");
    vector_aes && !avx512
}

#[cfg(test)]
mod tests {
    /// Nothing but a slow start would tell that AWS-LC no longer heeds `.cargo/config.toml`.
    #[test]
    fn no_jitter_is_gathered_unless_the_build_asks_for_it() {
        let is_asked_for = option_env!("AWS_LC_SYS_NO_JITTER_ENTROPY") == Some("0");
        assert!(is_asked_for || aws_lc_rs::try_fips_cpu_jitter_entropy().is_err());
    }
}
