// Each provider has the claim that names users, two tokens of Anna, and one of Ben.
export const tokenWith = (claims) => `head.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.signature`;

const [ANNA, BEN] = ['5d1c7e02-8b3a-4f6e-9c41-2a7be0d95f13', '0b9f6a44-71d2-4c58-8e03-c6a1f2d7b390'];
const provider = (claim, first, later) => ({ claim, first: first(ANNA), later: { ...first(ANNA), ...later }, other: first(BEN) });

export const providers = {
  Supabase: provider('sub', (id) => ({ sub: id, role: 'authenticated', session_id: 's1', app_metadata: { provider: 'email' }, user_metadata: { sub: id } }),
    { session_id: 's2', user_metadata: { sub: '108234567890123456789', provider_id: '108234567890123456789' } }),
  Auth0: provider('sub', (id) => ({ sub: `auth0|${id}`, aud: ['api'], org_id: 'org_1', 'https://shop.example/tenant': `auth0|${id}` }),
    { org_id: 'org_2', 'https://shop.example/tenant': 'acme' }),
  Firebase: provider('user_id', (id) => ({ sub: id, user_id: id, auth_time: 1, provider_id: 'anonymous', firebase: { sign_in_provider: 'anonymous' } }),
    { auth_time: 2, provider_id: undefined, email: 'anna@example.com', firebase: { sign_in_provider: 'google.com' } }),
  Clerk: provider('sub', (id) => ({ sub: `user_${id}`, sid: 'sess_1', id: 'token-1', o: { id: 'org_1', rol: 'admin' }, tenant: `user_${id}` }),
    { sid: 'sess_2', id: 'token-2', o: { id: 'org_2', rol: 'member' }, tenant: 'org_2' }),
  Keycloak: provider('preferred_username', (id) => ({ sub: id, sid: 's1', preferred_username: `${id}@example.com`, email: `${id}@example.com` }),
    { sid: 's2', acr: '2' }),
  Cognito: provider('sub', (id) => ({ sub: id, 'cognito:username': id, origin_jti: 'a', event_id: 'e1', token_use: 'id' }),
    { 'cognito:username': undefined, username: ANNA, origin_jti: 'b', event_id: 'e2', token_use: 'access' }),
  Entra: provider('oid', (id) => ({ sub: `pairwise-${id}`, oid: id, tid: 't1', uti: 'u1', aio: 'a1', name: 'Anna' }), { uti: 'u2', aio: 'a2', name: 'Anna Berg' }),
  workspaces: provider('account', (id) => ({ account: id, workspace: id }), { workspace: 'acme' }),
};
