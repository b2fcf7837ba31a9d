//! The advice for devices behind gateways.

use super::language::Language;

/// For a device without credentials, in a registry that has an output with the target `child`.
pub const fn advice_before_first_report(language: Language) -> &'static str {
    match language {
        Language::English => {
            "If the device is behind a gateway, no report has arrived yet: look for ignored names in `rookery output \
             get`, or check one of the gateway's messages with `rookery output preview`. Otherwise, add a \
             password or certificate."
        }
        Language::Russian => {
            "Если устройство работает через шлюз, его данные ещё не поступали: посмотрите пропущенные имена в \
             `rookery output get` или проверьте сообщение шлюза командой `rookery output preview`. Иначе \
             добавьте пароль или сертификат."
        }
    }
}

/// For a child that is marked as silent.
pub(super) const fn advice_on_silence(language: Language) -> &'static str {
    match language {
        Language::English => {
            "Check the device and its gateway, and use `rookery output list` to see whether the output is paused or \
             behind. If the device was renamed, `rookery output get` lists the name that its gateway still sends."
        }
        Language::Russian => {
            "Проверьте устройство и его шлюз. Команда `rookery output list` покажет, не приостановлен ли выход и не \
             отстаёт ли он. Если устройство переименовали, `rookery output get` покажет имя, которое присылает шлюз."
        }
    }
}
