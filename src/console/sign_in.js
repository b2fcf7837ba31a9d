// Signing in, at the beginning and when the token has ended while the page was open. What is open stays as it is behind it.

import { signIn } from './caller.js';
import { make } from './dom.js';
import { t } from './i18n.js';
import { command } from './parts/copy.js';
import { field, form, mistake } from './parts/form.js';
import { languageSwitch, themeSwitch } from './parts/shell.js';
import { providerButtons } from './sso.js';

/** Hides the shell, and asks for a token until the server takes one. `text` says why, if somebody was signed in. */
export function askForToken(shell, text) {
  return new Promise((resolve) => {
    const dialog = make('dialog.sign-in', { 'aria-labelledby': 'sign-in' });
    const accept = async ({ token }) => {
      if (!token.trim()) throw mistake('token', t('sign_in.missing'));
      // The browser would report other characters in a header as a network failure.
      if (/[^ -~]/.test(token.trim())) throw mistake('token', t('sign_in.refused'));
      try {
        await signIn(token.trim());
      } catch (error) {
        throw error.status === 401 ? mistake('token', t('sign_in.refused')) : error;
      }
      dialog.remove();
      resolve();
    };
    // Password managers keep a password under a name.
    const account = make('input', { type: 'text', autocomplete: 'username', value: 'Rookery', hidden: true });
    const input = { label: t('sign_in.token'), name: 'token', type: 'password', autocomplete: 'current-password' };
    dialog.append(
      make(
        'div.box',
        make('img', { src: '/console/icon.svg', alt: '', width: '44', height: '44' }),
        make('h1', { id: 'sign-in' }, text ? t('sign_in.again') : t('sign_in.title')),
        make('p.soft', location.host),
        text && make('p.failure', { role: 'alert' }, text),
        providerButtons(),
        form({ action: t('sign_in'), act: accept }, account, field(input)),
        make(
          'details',
          make('summary', t('sign_in.how')),
          make('p', t('sign_in.make')),
          command('rookery token create me --role reader'),
          make('p', t('sign_in.admin')),
          command('cat data/admin.token'),
        ),
        // Another language begins the page anew, and what is open would be lost.
        make('div.bar', !text && languageSwitch(), themeSwitch()),
      ),
    );
    // It stands above dialogs that are open, and Escape must not uncover them.
    dialog.addEventListener('cancel', (event) => event.preventDefault());
    dialog.addEventListener('close', () => dialog.isConnected && dialog.showModal());
    shell.hidden = true;
    document.body.append(dialog);
    dialog.showModal();
    dialog.querySelector('input').focus();
  });
}
