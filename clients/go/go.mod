module rmlock

go 1.19
