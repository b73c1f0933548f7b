package config

import (
	"fmt"
	"testing"
	"testing/fstest"
)

func TestGroupMemory(t *testing.T) {
	const unlimited = "9223372036854771712\n"
	v2 := "28 1 254:0 / / rw - ext4 /dev/vda rw\n34 24 0:29 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
	v1 := "32 23 0:29 / /sys/fs/cgroup rw - tmpfs tmpfs rw\n33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n" +
		"36 32 0:33 %s /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
	mounted := func(root string) string { return fmt.Sprintf(v1, root) }
	for _, c := range []struct {
		name, groups, mounts string
		files                map[string]string
		want                 int64
	}{
		{"a service", "0::/system.slice/tidewire.service\n", v2, map[string]string{"system.slice/tidewire.service/memory.max": "536870912\n", "system.slice/memory.max": "max\n"}, 512 << 20},
		{"a slice around it has less", "0::/a.slice/b.service\n", v2, map[string]string{"a.slice/b.service/memory.max": "536870912\n", "a.slice/memory.max": "268435456\n"}, 256 << 20},
		{"MemoryHigh", "0::/b.service\n", v2, map[string]string{"b.service/memory.max": "max\n", "b.service/memory.high": "268435456\n"}, 256 << 20},
		{"no limit", "0::/user.slice\n", v2, map[string]string{"user.slice/memory.max": "max\n"}, 0},
		{"a container", "0::/\n", v2, map[string]string{"memory.max": "1073741824\n"}, 1 << 30},
		{"version 1", "4:memory:/system.slice/tidewire.service\n1:cpu:/\n0::/system.slice/tidewire.service\n", mounted("/"), map[string]string{
			"memory/memory.limit_in_bytes": unlimited, "memory/system.slice/memory.limit_in_bytes": unlimited,
			"memory/system.slice/tidewire.service/memory.limit_in_bytes": "536870912\n"}, 512 << 20},
		{"version 1 in a container", "4:memory:/docker/abc\n0::/docker/abc\n", mounted("/docker/abc"), map[string]string{"memory/memory.limit_in_bytes": "536870912\n"}, 512 << 20},
		{"another one's root", "0::/../other\n", v2, map[string]string{"memory.max": "1073741824\n"}, 1 << 30},
		{"nothing to read", "", "", nil, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for name, text := range c.files {
			root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := groupMemory(root); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}
