module memring/survive

go 1.27.0

require (
	github.com/cespare/xxhash/v2 v2.3.0
	github.com/grafana/gomemcache v0.0.0-20260728143316-9448343bd654
)
