export function Avatar({ user }: { user: string }) {
  return <span className="avatar" data-user={user} title={user}>{user[0]}</span>;
}
