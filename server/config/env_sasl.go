package config

import (
	"cmp"
	"os"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/kafkaio"
)

// saslVariable is a variable that belongs to one kind of mechanism.
type saslVariable struct {
	name       string
	given      string // its value, masked
	mechanisms []string
	required   bool
}

// sasl reads into s how to authenticate to Kafka.
func (e *env) sasl(s *kafkaio.Security, p *problems) {
	s.OAuth = kafkaio.OAuth{
		Token: e.secret(e.KafkaOAuthToken), TokenURL: e.KafkaOAuthTokenURL.value, ClientID: e.KafkaOAuthClientID.value,
		ClientSecret: e.secret(e.KafkaOAuthSecret), Scope: e.KafkaOAuthScope.value,
	}
	s.Kerberos.Keytab, s.Kerberos.Config, s.Kerberos.Service = e.KafkaKeytab.value, e.KafkaKerberosConfig.value, e.KafkaKerberosService.value
	for _, item := range e.KafkaOAuthExtra.list() {
		name, value, ok := strings.Cut(item, "=")
		if !ok {
			p.add(e.KafkaOAuthExtra.name, item, "want name=value")
			continue
		}
		if s.OAuth.Extensions == nil {
			s.OAuth.Extensions = map[string]string{}
		}
		s.OAuth.Extensions[strings.TrimSpace(name)] = strings.TrimSpace(value)
	}
	if s.Mechanism != "" && !slices.Contains(kafkaio.Mechanisms, s.Mechanism) {
		p.add(e.KafkaSASLMechanism.name, s.Mechanism, "want %s", or(kafkaio.Mechanisms))
		return
	}
	if s.Mechanism == kafkaio.MechanismAWSMSKIAM {
		s.AWSRegion = cmp.Or(e.KafkaAWSRegion.value, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	}
	for _, v := range e.saslVariables(s) {
		belongs := slices.Contains(v.mechanisms, s.Mechanism)
		switch {
		case v.given != "" && s.Mechanism == "":
			p.add(v.name, v.given, "given without TIDEWIRE_KAFKA_SASL_MECHANISM: set that to %s", or(v.mechanisms))
			return // one line for the missing mechanism, not one for each variable
		case v.given != "" && !belongs:
			p.add(v.name, v.given, "is for TIDEWIRE_KAFKA_SASL_MECHANISM=%s, which is %s", strings.Join(v.mechanisms, " or "), s.Mechanism)
		case v.given == "" && belongs && v.required:
			p.add(v.name, "", "required with TIDEWIRE_KAFKA_SASL_MECHANISM=%s", s.Mechanism)
		}
	}
}

func (e *env) saslVariables(s *kafkaio.Security) []saslVariable {
	login := []string{kafkaio.MechanismPlain, kafkaio.MechanismScramSHA256, kafkaio.MechanismScramSHA512}
	oauth := []string{kafkaio.MechanismOAuthBearer}
	kerberos := []string{kafkaio.MechanismGSSAPI}
	endpoint := !s.OAuth.Token.IsSet() // the token comes from an endpoint
	return []saslVariable{
		{e.KafkaSASLUsername.name, s.Username, slices.Concat(login, kerberos), s.Mechanism != kafkaio.MechanismGSSAPI},
		{e.KafkaSASLPassword.name, s.Password.String(), login, true},
		{e.KafkaOAuthToken.name, s.OAuth.Token.String(), oauth, false},
		{e.KafkaOAuthTokenURL.name, s.OAuth.TokenURL, oauth, endpoint},
		{e.KafkaOAuthClientID.name, s.OAuth.ClientID, oauth, endpoint},
		{e.KafkaOAuthSecret.name, s.OAuth.ClientSecret.String(), oauth, endpoint},
		{e.KafkaOAuthScope.name, s.OAuth.Scope, oauth, false},
		{e.KafkaOAuthExtra.name, e.KafkaOAuthExtra.value, oauth, false},
		{e.KafkaAWSRegion.name, cmp.Or(e.KafkaAWSRegion.value, s.AWSRegion), []string{kafkaio.MechanismAWSMSKIAM}, true},
		{e.KafkaKeytab.name, s.Kerberos.Keytab, kerberos, true},
		{e.KafkaKerberosConfig.name, s.Kerberos.Config, kerberos, true},
		{e.KafkaKerberosService.name, s.Kerberos.Service, kerberos, false},
	}
}

// mechanism finds the intended mechanism. It ignores upper and lower case, and what separates the
// words.
func mechanism(s string) string {
	if strings.EqualFold(s, "Kerberos") {
		return kafkaio.MechanismGSSAPI
	}
	plain := strings.NewReplacer("-", "", "_", "", " ", "")
	for _, m := range kafkaio.Mechanisms {
		if strings.EqualFold(plain.Replace(m), plain.Replace(s)) {
			return m
		}
	}
	return s
}

// or joins alternatives.
func or(all []string) string {
	last := len(all) - 1
	if last <= 0 {
		return strings.Join(all, "")
	}
	return strings.Join(all[:last], ", ") + " or " + all[last]
}
