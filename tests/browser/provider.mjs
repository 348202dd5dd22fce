// A real OpenID Connect provider on loopback, for single_sign_on.py: the certified `oidc-provider` with a few people.
//
// Usage: node provider.mjs DIRECTORY CLIENT_SECRET_FILE TERMINAL_SECRET_FILE REDIRECT_URI...
//
// The directory has server.crt and server.key. The provider prints its issuer, and ends with its standard input.
// Each line of that input is a JSON object that replaces `mode`, and is answered by a line.

import { createHmac, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const installed = createRequire(new URL("../../target/browser/", import.meta.url));
const { default: Provider } = await import(pathToFileURL(installed.resolve("oidc-provider")));

const [directory, secretFile, terminalSecretFile, ...redirectUris] = process.argv.slice(2);
const [secret, terminalSecret] = [secretFile, terminalSecretFile].map((file) => readFileSync(file, "utf8").replace("\ufeff", "").trim());
const DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code";
const GROUPS = { ada: ["dba"], bob: ["staff", "/teams/shop"], mallory: ["guests"] };
const KINDS = {
  RS256: ["rsa", { modulusLength: 2048 }],
  PS256: ["rsa", { modulusLength: 2048 }],
  ES256: ["ec", { namedCurve: "P-256" }],
  EdDSA: ["ed25519", {}],
};

// algorithm: a change of it brings a new key, and drops the old one. claims: changes the ID token, which the right key then signs.
// signer: `foreign`, `none` or `secret` signs it instead. outage: `down` or `slow`.
let mode = {};
let algorithm, key, kid, provider, answer;

const page = (body) => `<!doctype html><html lang="en"><title>Provider</title><main>${body}</main></html>`;
const client = (more) => ({
  redirect_uris: redirectUris,
  grant_types: ["authorization_code", DEVICE_GRANT],
  id_token_signed_response_alg: algorithm,
  ...more,
});

function start(issuer, wanted) {
  [algorithm, key, kid] = [wanted, generateKeyPairSync(...KINDS[wanted]).privateKey, randomUUID()];
  provider = new Provider(issuer, {
    clients: [
      client({ client_id: "pgstead", client_secret: secret }),
      client({ client_id: "public", token_endpoint_auth_method: "none" }),
      // Each of these has only one flow, as at Google. Neither may ask for the listed scope `groups`, as at Keycloak.
      client({ client_id: "web", client_secret: secret, grant_types: ["authorization_code"], scope: "openid profile email" }),
      client({ client_id: "terminal", client_secret: terminalSecret, grant_types: [DEVICE_GRANT], response_types: [], scope: "openid profile email" }),
    ],
    jwks: { keys: [{ ...key.export({ format: "jwk" }), kid }] },
    cookies: { keys: ["only for tests"] },
    pkce: { required: () => true },
    claims: { email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
    ttl: { AccessToken: 600, AuthorizationCode: 600, DeviceCode: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: GROUPS[sub] }),
    }),
    // The provider's own pages load fonts from the internet.
    renderError: (context, out) => void (context.body = page(`<h1>${out.error}</h1>`)),
    features: {
      devInteractions: { enabled: false },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (context) => void (context.body = page("<h1>Not confirmed</h1>")),
        userCodeConfirmSource: (context, form, _client, _device, code) => {
          context.body = page(`<h1>${code}</h1>${form}<button form="op.deviceConfirmForm">Confirm</button>`);
        },
        successSource: (context) => void (context.body = page("<h1>Done</h1>")),
      },
    },
  });
  provider.use(async (context, next) => {
    await next();
    if (context.body?.id_token && (mode.claims || mode.signer)) context.body.id_token = changed(context.body.id_token);
  });
  answer = provider.callback();
}

function changed(token) {
  const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const claims = { ...JSON.parse(Buffer.from(token.split(".")[1], "base64url")), ...mode.claims };
  const alg = { none: "none", secret: "HS256" }[mode.signer] ?? "RS256";
  const text = `${encode({ alg, kid })}.${encode(claims)}`;
  const signer = mode.signer === "foreign" ? generateKeyPairSync(...KINDS.RS256).privateKey : key;
  const signatures = {
    none: () => Buffer.alloc(0),
    HS256: () => createHmac("sha256", secret).update(text).digest(),
    RS256: () => sign("sha256", Buffer.from(text), signer),
  };
  return `${text}.${signatures[alg]().toString("base64url")}`;
}

// The page on which a person signs in, by choosing a name.
async function interact(request, response) {
  const { params, session } = await provider.interactionDetails(request, response);
  const accountId = new URL(request.url, provider.issuer).searchParams.get("as") ?? session?.accountId;
  if (!accountId) {
    const links = [...Object.keys(GROUPS), "nobody"].map((name) => `<p><a href="?as=${name}">${name}</a>`);
    return response.setHeader("content-type", "text/html").end(page(links.join("")));
  }
  if (!GROUPS[accountId]) return provider.interactionFinished(request, response, { error: "access_denied" });
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const tls = { cert: readFileSync(`${directory}/server.crt`), key: readFileSync(`${directory}/server.key`) };
const server = createServer(tls, (request, response) => {
  if (mode.outage === "down") return request.socket.destroy();
  if (mode.outage === "slow") return undefined;
  return request.url.startsWith("/interaction/") ? interact(request, response) : answer(request, response);
});
await new Promise((listens) => server.listen(0, "127.0.0.1", listens));
const issuer = `https://127.0.0.1:${server.address().port}`;
// Standard output is only for the answers.
console.info = console.warn;
start(issuer, "RS256");
console.log(issuer);
for await (const line of createInterface({ input: process.stdin })) {
  mode = JSON.parse(line);
  if ((mode.algorithm ?? "RS256") !== algorithm) start(issuer, mode.algorithm ?? "RS256");
  console.log("ok");
}
process.exit(0);
