package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestCheckNoticesSlips(t *testing.T) {
	type set = map[string]string
	key := strings.Repeat("k", 32)
	spaced := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(spaced, []byte(key+" \n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		set  set
		want string // empty: nothing is wrong
	}{
		{set{"USER_SUB": "/mine/${sub}/*,/mine/${https://x.example/id}/a/b,/orders/17"}, ""},
		{set{"SUBJECTS": "mine=orders:v1/user:${c[*].id}", "USER_SUB": "/mine/v1/user:${sub}"}, ""},
		{set{"SUBJECTS": "mine=orders:{c}/${key}"}, `"{c}" puts the same text`},
		{set{"SUBJECTS": "mine=orders:$c/${key}"}, "same text"},
		{set{"SUBJECTS": "mine=orders:$${c}"}, "same text"},
		{set{"SUBJECTS": "mine=orders::c/${key}"}, "same text"},
		{set{"SUBJECTS": "mine=orders:<c>/${key}"}, "same text"},
		{set{"SUBJECTS": "mine=orders:value.c/${key}"}, "same text"},
		{set{"SUBJECTS": "mine=orders:${c} /${key}"}, "same text"},
		{set{"SUBJECTS": "mine=orders:${c}/${key"}, "same text"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${due[desc]}/${key}", "USER_SUB": "/mine/${groups[*]}/*,/mine/${groups[/*]}/*"}, ""},
		{set{"SUBJECTS": "mine+state=orders:${due}[desc]/${key}"}, "inside the braces"},
		{set{"SUBJECTS": "mine=orders:/${key}"}, "empty segment"},
		{set{"SUBJECTS": "mine=orders:${a}-${b}"}, "two fields"},
		{set{"USER_SUB": "/mine/{sub}/*"}, "looks like a placeholder"},
		{set{"ANONYMOUS_SUB": "/orders/$sub"}, "looks like a placeholder"},
		{set{"USER_SUB": "/mine/${value.c}/*"}, "filled from the token"},
		{set{"USER_SUB": "/orders/${sub}/#"}, "looks like a wildcard"},
		{set{"USER_SUB": "/mine/${sub}"}, "matches no subject of mine, which look like /mine/${…}/${…}\n"},
		{set{"SUBJECTS": "mine=orders:${c}", "USER_SUB": "/mine/${sub}/*"}, "matches no subject"},
		{set{"SUBJECTS": "mine=orders:user/${c}", "USER_SUB": "/mine/users/${sub}"}, "matches no subject"},
		{set{"USER_SUB": "/mien/${sub}/*"}, "selects no topic mien"},
		{set{"USER_PUB": "/orders/${sub}"}, "PUBLISH_TOPICS selects no topic orders"},
		{set{"USER_SUB": "/mine/${sub}/*,/orders/*"}, "gives them all rows"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${sub}/{c}"}, ""},
		{set{"MEMBER_SUB": "/orders/{id} if /mine/${sub}/{id}"}, ""},
		{set{"MEMBER_SUB": "/orders/{id} if /mine/{id}"}, "/mine/{id} matches no subject"},
		{set{"MEMBER_SUB": "/mien/{c}/* if /orders/${sub}/{c}"}, "selects no topic mien"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${sub}/{c}", "USER_SUB": "/orders/*"}, "gives all users all rows"},
		{set{"USER_SUB": "/orders/New York/*,/orders/St. Gallen (CH),/orders/no-1,/orders/${custom:id},/orders/${o[*].id},/orders"}, ""},
		{set{"USER_SUB": "/orders/${ sub }/*"}, `named exactly " sub "`},
		{set{"USER_SUB": "/orders/${sub }/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${SUB}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${sub:-x}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${'sub'}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${.sub}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${claims.sub}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${groups[]}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${groups[0]}/*"}, "named exactly"},
		{set{"USER_SUB": "/orders/${{sub}}/*"}, "looks like a placeholder"},
		{set{"USER_SUB": "/orders/${key[0]}/*"}, "filled from the token"},
		{set{"USER_SUB": "/orders/news/* /orders/${sub}/*"}, "read as one subject"},
		{set{"USER_SUB": "/orders/${sub};/orders/news"}, "read as one subject"},
		{set{"USER_PUB": "/edits/a /edits/${sub}", "KAFKA_PUBLISH_TOPICS": "edits"}, "read as one subject"},
		{set{"ANONYMOUS_SUB": "/orders/a/*\u00a0/orders/b/*"}, "read as one subject"},
		{set{"ANONYMOUS_SUB": "/orders/a|/orders/b"}, "read as one subject"},
		{set{"USER_SUB": "/orders/{c}/* if /orders/${sub}/{c}"}, "looks like a rule"},
		{set{"USER_SUB": "/orders/* except /orders/secret/*"}, "looks like a negation"},
		{set{"ANONYMOUS_SUB": "/orders/!secret/*"}, "looks like a negation"},
		{set{"ANONYMOUS_SUB": "/orders/eu*"}, "looks like a wildcard"},
		{set{"ANONYMOUS_SUB": "/orders/{sub}/*"}, "looks like a placeholder"},
		{set{"ANONYMOUS_SUB": "/orders/"}, "empty segment"},
		{set{"ANONYMOUS_SUB": "/orders//*"}, "empty segment"},
		{set{"ANONYMOUS_SUB": "/Orders/*"}, "selects no topic Orders"},
		{set{"ANONYMOUS_PUB": "/orders/*"}, "selects no topic orders"},
		{set{"USER_SUB": "/orders/ ${sub}/*"}, "stray character"},
		{set{"USER_SUB": "/orders/${sub} # theirs"}, "stray character"},
		{set{"USER_SUB": "/orders/${sub}\u200b"}, "stray character"},
		{set{"USER_SUB": `/orders/"${sub}"/*`}, "stray character"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${Sub}/{c}"}, "named exactly"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${value.c}/{c}"}, "filled from the token"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${sub}/{c}/admin;"}, "stray character"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/${sub}/{c}/!banned"}, "looks like a negation"},
		{set{"MEMBER_SUB": "/mine/{c}/a* if /orders/${sub}/{c}"}, "looks like a wildcard"},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/sub/{c}"}, "sub is not the claim"},
		{set{"MEMBER_SUB": "/mine/{email}/* if /orders/{email}"}, "email is not the claim"},
		{set{"MEMBER_SUB": "/mine/{sub}/* if /orders/${org}/{sub}"}, "sub is not the claim"},
		{set{"MEMBER_SUB": "/mine/{user_id}/* if /orders/${org}/{user_id}", "AUTH_JWT_USER_CLAIM": "user_id"}, "user_id is not the claim"},
		{set{"MEMBER_SUB": "/mine/{email}/* if /orders/${org}/{email}"}, ""},
		{set{"MEMBER_SUB": "/mine/{c}/* if /orders/public/{c}"}, ""},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone[asc]}/${key}", "MEMBER_SUB": "/orders/1 if /mine/${sub}/null/*"}, ""},
		{set{"SUBJECTS": "mine+state=orders:${c}/${status[asc:nocase]}/${key}", "MEMBER_SUB": "/orders/1 if /mine/${sub}/active/*"}, "give the field no direction"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone[asc]}/${key}", "USER_SUB": "/mine/${sub}/null/*"}, "cannot select rows by gone"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone[asc]}/${key}", "MEMBER_SUB": "/mine/{c}/null/* if /orders/${sub}/{c}"}, "cannot select rows by gone"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone[asc]}/${key}", "MEMBER_SUB": "/orders/1 if /mine/${sub}/NULL/*"}, "encodes the values of gone"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone[asc]}/${key}", "MEMBER_SUB": "/orders/1 if /mine/${sub}/false/*"}, "encodes the values of gone"},
		{set{"SUBJECTS": "mine+state=orders:${c}/${gone}/${key}", "MEMBER_SUB": "/orders/1 if /mine/${sub}/null/*"}, "Write ${gone[asc]}"},
		{set{"FIELDS": "mine=id", "KAFKA_PUBLISH_TOPICS": "edits"}, ""},
		{set{"FIELDS": "mine=id", "KAFKA_PUBLISH_TOPICS": "orders"}, "erases the hidden fields"},
		{set{"FIELDS": "orders=id", "KAFKA_PUBLISH_TOPICS": "/ord.*/"}, "erases the hidden fields"},
		{set{"FIELDS": "orders=id|header.tidewire-user", "KAFKA_PUBLISH_TOPICS": "orders"}, ""},
		{set{"FIELDS": "orders=header.tidewire-user"}, "shows only its authors"},
		{set{"KAFKA_FORMATS": "/ord.*/=debezium", "KAFKA_PUBLISH_TOPICS": "edits,orders"}, "refuse every publish"},
		{set{"AUTH_JWT_SECRET": "", "AUTH_JWT_SECRET_FILE": spaced}, "white space"},
	} {
		env := set{
			"TIDEWIRE_LISTEN": "127.0.0.1:8080", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": key,
			"TIDEWIRE_KAFKA_TOPICS": "orders", "TIDEWIRE_SUBJECTS": "mine+state=orders:${c}/${key}",
		}
		for name, value := range c.set {
			env["TIDEWIRE_"+name] = value
		}
		setEnv(t, env)
		var out strings.Builder
		faults, err := Check(&out)
		if err != nil || faults != (c.want != "") || !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), key) {
			t.Errorf("%v: faults %v, %v; want %q in\n%s", c.set, faults, err, c.want, &out)
		}
	}
}

func TestWarnsOfSpacesInAReplacedSecret(t *testing.T) {
	path, key := filepath.Join(t.TempDir(), "secret"), strings.Repeat("k", 32)
	setEnv(t, map[string]string{"TIDEWIRE_AUTH_JWT_SECRET_FILE": path})
	synctest.Test(t, func(t *testing.T) {
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(key + "\n")
		var e env
		e.complete()
		e.readSecrets(new(problems))
		var told strings.Builder
		log := zerolog.New(&told)
		e.secrets.log.Store(&log)
		write(key + " \n")
		for range 3 {
			time.Sleep(time.Minute)
			if e.secrets.by["TIDEWIRE_AUTH_JWT_SECRET"].Value() != key+" " || strings.Count(told.String(), "white space") != 1 {
				t.Fatalf("want the new secret as it is, and one warning: %s", &told)
			}
		}
	})
}
