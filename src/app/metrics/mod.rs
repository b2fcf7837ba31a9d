//! The Prometheus metrics and health checks that the operations listener serves.
//! [`name_samples`] maps IDs to names, [`login_samples`] covers single sign-on, and [`rollout_samples`] rollouts.
//! [`certificate_samples`] covers the expiry of device certificates, and [`backup_samples`] the last backup.
//! [`call_samples`] covers calls to devices.

mod backup_samples;
mod call_samples;
mod certificate_samples;
pub mod fleet_samples;
pub mod health;
pub mod identity_samples;
mod login_samples;
mod name_samples;
pub mod output_samples;
pub mod problem_samples;
pub mod queue_samples;
mod rollout_samples;
pub mod samples;
pub mod shared_subscription_samples;
pub mod usage_samples;
