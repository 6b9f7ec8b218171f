package admin

import "github.com/isergate/isergate/gateway/api"

type chartVerbs api.ChartService
