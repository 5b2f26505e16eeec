// An OpenID provider for the black-box tests, on a free port. It prints its issuer, and ends with its standard input.
// The only part of ours is the login page, which believes the parameters `name` and `amr`, or the header `x-name`.
// Each argument is the address of a console, to which the client `console` may come back.
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const key = (...kind) => generateKeyPairSync(...kind).privateKey.export({ format: "jwk" });
const client = { application_type: "native", redirect_uris: ["http://127.0.0.1/callback"] };
const consoles = process.argv.slice(2);
const web = { client_id: "console", token_endpoint_auth_method: "none", redirect_uris: consoles };
const provider = new Provider(issuer, {
  clients: [
    { ...client, client_id: "acme", client_secret: "a secret: 100%+" },
    { ...client, client_id: "bolt", token_endpoint_auth_method: "none", id_token_signed_response_alg: "ES256" },
    ...(consoles.length ? [web] : []),
  ],
  jwks: { keys: [key("rsa", { modulusLength: 2048 }), key("ec", { namedCurve: "P-256" })] },
  claims: { openid: ["sub", "amr"] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
});
const serve = provider.callback();

server.on("request", async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return serve(request, response);
  const given = new URL(request.url, issuer).searchParams;
  const login = { accountId: given.get("name") ?? request.headers["x-name"], amr: given.getAll("amr") };
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: login.accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login, consent: { grantId: await grant.save() } });
});
console.info = console.error;
console.log(issuer);
process.stdin.on("end", () => process.exit()).resume();
