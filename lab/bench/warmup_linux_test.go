package bench

import "testing"

func TestKafkaIsWarmOnlyWhenSteady(t *testing.T) {
	for name, c := range map[string]struct {
		windows []kafkaLoad
		want    bool
	}{
		"too few windows":    {[]kafkaLoad{{0.3, 0}, {0.3, 0}}, false},
		"still falling":      {[]kafkaLoad{{0.5, 0}, {0.4, 0}, {0.3, 0}}, false},
		"steadily compiling": {[]kafkaLoad{{1.2, 0.8}, {1.2, 0.8}, {1.2, 0.8}}, false},
		"steady at last":     {[]kafkaLoad{{1.2, 0.8}, {0.33, 0.04}, {0.3, 0}, {0.31, 0.01}}, true},
	} {
		if got := isWarm(c.windows); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
