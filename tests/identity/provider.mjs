// Runs oidc-provider on loopback: `node provider.mjs SETTINGS.json`. provider.py writes the settings.

import { createPrivateKey } from 'node:crypto';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { setTimeout } from 'node:timers/promises';

import Provider from 'oidc-provider';

// Read on each use, so that tests can change claims without a restart.
const settings = () => JSON.parse(readFileSync(process.argv[2], 'utf8'));
const { url, host, port, tls, keys, clients, options } = settings();

const provider = new Provider(url, {
  clients,
  jwks: { keys: keys.map(({ file, kid, alg }) => ({ ...createPrivateKey(readFileSync(file)).export({ format: 'jwk' }), kid, alg })) },
  cookies: { keys: ['a-cookie-key-of-the-tests'] },
  claims: { openid: ['sub'], email: ['email', 'email_verified'], profile: ['preferred_username', 'groups', 'realm_access'] },
  // Puts the claims into the ID token, as Keycloak, Entra ID and Auth0 do.
  conformIdTokenClaims: false,
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...settings().people[sub] }) }),
  features: {
    clientCredentials: { enabled: true },
    deviceFlow: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: () => ({ scope: 'mqtt', accessTokenFormat: 'jwt', jwt: { sign: { alg: settings().access.alg } } }),
    },
  },
  ttl: { ClientCredentials: () => settings().access.lifetime_s },
  formats: {
    customizers: {
      jwt(_context, _token, { payload }) {
        for (const [name, value] of Object.entries(settings().access.claims)) payload[name] = value ?? undefined;
      },
    },
  },
  ...options,
});

provider.on('server_error', (_, error) => console.error(error));
provider.use(async (context, next) => {
  console.log(`request ${context.path}`);
  console.log(`accept ${context.get('accept')}`);
  while (settings().held === context.path) await setTimeout(50);
  await next();
  // The built-in pages would load a font from the internet.
  if (typeof context.body === 'string') context.body = context.body.replace(/@import url\(.*?\);/g, '');
  const override = settings().overrides[context.path];
  if (override) context.body = { ...context.body, ...override };
  for (const name of ['id_token', 'access_token', 'device_code']) {
    if (context.body?.[name]) console.log(`issued ${context.body[name]}`);
  }
});

const server = tls ? https.createServer({ cert: readFileSync(tls.certificate), key: readFileSync(tls.key) }) : http.createServer();
server.on('request', provider.callback()).listen(port, host);
