package gateway

var engineJobCases = jobCases{}
